package main

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var kvPrograms = []program{
	{"staggered-puts", wrong, 500, staggeredPuts},
	{"last-reply-wins", wrong, 500, lastReplyWins},
	{"timeout-means-unwritten", wrong, 500, timeoutMeansUnwritten},
	{"count-then-list", wrong, 300, countThenList},
	{"read-overtakes-write", wrong, 500, readOvertakesWrite},
	{"real-time-order", right, 100, realTimeOrder},
	{"snapshot-matches-header", right, 100, snapshotMatchesHeader},
	{"one-creator", right, 300, oneCreator},
}

// Puts started 50 microseconds apart are applied in that order.
func staggeredPuts(r *round) {
	revs := make([]int64, 4)
	var turn atomic.Int64
	start := time.Now()
	parallel(len(revs), func(int) {
		i := int(turn.Add(1)) - 1
		for time.Since(start) < time.Duration(i)*50*time.Microsecond {
			// Sleep is too coarse for this interval.
		}
		revs[i] = r.put(i, "v")
	})
	assume(slices.IsSorted(revs), "revisions in starting order: %v", revs)
}

// Of concurrent puts to a key, the one that returns last holds the stored value.
func lastReplyWins(r *round) {
	var cached atomic.Value
	values := []string{"a", "b", "c", "d"}
	parallel(len(values), func(i int) {
		r.put(0, values[i])
		cached.Store(values[i])
	})
	stored := string(r.get(0).Kvs[0].Value)
	assume(cached.Load() == stored, "cached %v, stored %s", cached.Load(), stored)
}

// A put that exceeds its deadline has no effect.
func timeoutMeansUnwritten(r *round) {
	start := time.Now()
	r.put(0, "measure latency")
	timeout := time.Since(start) * time.Duration(1+r.n%10) / 10
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()
	_, err := r.c.Put(ctx, r.key(1), "v")
	if deadline, _ := ctx.Deadline(); err == nil || time.Now().Before(deadline) {
		check(err)
		return
	}
	r.put(0, "later")
	assume(r.get(1).Count == 0, "the put was applied despite %v", err)
}

// A count still holds for the list that immediately follows it.
func countThenList(r *round) {
	wait := spawn(1, func(int) {
		for i := range 3 {
			r.put(i, "v")
		}
	})
	count := r.list(clientv3.WithCountOnly()).Count
	listed := len(r.list().Kvs)
	wait()
	assume(count == int64(listed), "counted %d keys, listed %d", count, listed)
}

// No reader sees a write before its writer has the reply.
func readOvertakesWrite(r *round) {
	var acknowledged atomic.Bool
	wait := spawn(3, func(int) {
		for !acknowledged.Load() {
			seen := r.get(0).Count > 0
			assume(!seen || acknowledged.Load(), "read the key before Put returned")
		}
	})
	r.put(0, "v")
	acknowledged.Store(true)
	wait()
}

// An operation takes effect after every operation that returned before it began.
func realTimeOrder(r *round) {
	var known atomic.Int64
	known.Store(r.put(0, "v"))
	parallel(6, func(i int) {
		for range 8 {
			floor := known.Load()
			var rev int64
			if i%2 == 0 {
				floor++
				rev = r.put(0, "v")
			} else {
				rev = r.get(0).Kvs[0].ModRevision
			}
			assume(rev >= floor, "revision %d, expected at least %d", rev, floor)
			known.Store(rev)
		}
	})
}

// A range shows whole transactions and equals a later read at its header's revision.
func snapshotMatchesHeader(r *round) {
	r.putTogether(0, 1)
	parallel(4, func(i int) {
		for range 5 {
			if i < 2 {
				r.putTogether(0, 1)
				continue
			}
			now := r.list()
			kvs := slices.Concat(now.Kvs, r.list(clientv3.WithRev(now.Header.Revision)).Kvs)
			assume(len(kvs) == 4, "two reads returned %d keys", len(kvs))
			for _, kv := range kvs {
				assume(kv.ModRevision == now.Header.Revision, "%v under header %d", kv, now.Header.Revision)
			}
		}
	})
}

// Exactly one create-if-absent succeeds, and all the others read its write.
func oneCreator(r *round) {
	var winners atomic.Int64
	revs := make([]int64, 5)
	key := r.key(0)
	parallel(len(revs), func(i int) {
		absent := clientv3.Compare(clientv3.CreateRevision(key), "=", 0)
		resp := must(r.c.Txn(r.ctx).If(absent).Then(clientv3.OpPut(key, "v")).Else(clientv3.OpGet(key)).Commit())
		if resp.Succeeded {
			winners.Add(1)
			revs[i] = resp.Header.Revision
		} else if kvs := resp.Responses[0].GetResponseRange().Kvs; len(kvs) == 1 {
			revs[i] = kvs[0].ModRevision
		}
	})
	assume(winners.Load() == 1 && slices.Min(revs) == slices.Max(revs), "%d winners, revisions %v", winners.Load(), revs)
}
