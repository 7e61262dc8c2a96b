package main

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var clusterPrograms = []clusterProgram{
	{"serializable-reads-own-write", wrong, busy(serializableReadsOwnWrite)},
	{"headers-never-go-back", wrong, headersNeverGoBack},
	{"next-page-on-any-member", wrong, busy(nextPageOnAnyMember)},
	{"bare-compare-is-current", wrong, busy(bareCompareIsCurrent)},
	{"watch-now-skips-the-past", wrong, busy(watchNowSkipsThePast)},
	{"event-is-on-every-member", wrong, busy(eventIsOnEveryMember)},
	{"progress-means-current", wrong, busy(progressMeansCurrent)},
	{"compacted-on-every-member", wrong, busy(compactedOnEveryMember)},
	{"latest-hashes-agree", wrong, latestHashesAgree},
	{"granted-lease-is-listed", wrong, busy(grantedLeaseIsListed)},
	{"lease-ids-increase", wrong, leaseIDsIncrease},
	{"ttl-only-falls", wrong, ttlOnlyFalls},
	{"handover-drops-no-write", wrong, handoverDropsNoWrite},
	{"any-member-moves-leader", wrong, anyMemberMovesLeader},
	{"linearizable-on-any-member", right, busy(linearizableOnAnyMember)},
	{"next-page-with-retry", right, busy(nextPageWithRetry)},
	{"compare-with-read-is-current", right, busy(compareWithReadIsCurrent)},
	{"watch-resumes-on-any-member", right, busy(watchResumesOnAnyMember)},
	{"compacted-after-barrier", right, busy(compactedAfterBarrier)},
	{"lease-works-on-any-member", right, busy(leaseWorksOnAnyMember)},
	{"handover-with-guarded-retry", right, handoverWithGuardedRetry},
}

// refusedWith reports whether err is the given error, and panics on other errors.
func refusedWith(err, want error) bool {
	if errors.Is(err, want) {
		return true
	}
	check(err)
	return false
}

// A serializable read sees a write that has been acknowledged.
func serializableReadsOwnWrite(c *cluster) {
	rev := c.leader.put(0, "v")
	c.onFollowers(func(m *member) {
		resp := m.get(0, clientv3.WithSerializable())
		assume(resp.Count == 1, "wrote at %d, then read at %d", rev, resp.Header.Revision)
	})
}

// Serializable reads may be stale, but their revisions never decrease under round-robin balancing.
func headersNeverGoBack(c *cluster) {
	wait := c.leader.writers(3, 5)
	defer wait()
	var last int64
	for i := range 30 {
		rev := c.members[i%3].get(0, clientv3.WithSerializable()).Header.Revision
		assume(rev >= last, "revision %d after %d", rev, last)
		last = rev
	}
}

// firstPage writes two keys, lists the first and returns the revision of that list.
func (m *member) firstPage() int64 {
	m.putTogether(0, 1)
	return m.list(clientv3.WithLimit(1), clientv3.WithSerializable()).Header.Revision
}

func (m *member) secondPage(rev int64) (*clientv3.GetResponse, error) {
	end := clientv3.GetPrefixRangeEnd(m.prefix)
	return m.c.Get(m.ctx, m.key(0)+"\x00", clientv3.WithRange(end), clientv3.WithRev(rev), clientv3.WithSerializable())
}

// Any member can continue a serializable list at the revision of its first page.
func nextPageOnAnyMember(c *cluster) {
	rev := c.leader.firstPage()
	c.onFollowers(func(m *member) {
		_, err := m.secondPage(rev)
		assume(!refusedWith(err, rpctypes.ErrFutureRev), "revision %d of the first page is in the future", rev)
	})
}

// checkReleasedLock takes and releases a lock, then tests its ownership on the followers.
func checkReleasedLock(c *cluster, then ...clientv3.Op) {
	s := c.leader.session()
	defer s.Close()
	lock := concurrency.NewMutex(s, c.leader.key(0))
	check(lock.Lock(c.leader.ctx))
	owner := lock.IsOwner()
	check(lock.Unlock(c.leader.ctx))
	c.onFollowers(func(m *member) {
		resp := must(m.c.Txn(m.ctx).If(owner).Then(then...).Commit())
		assume(!resp.Succeeded, "the released lock is still owned at revision %d", resp.Header.Revision)
	})
}

// A transaction that only compares is linearizable, so it can test the ownership of a lock.
// In fact etcd treats a transaction without operations as serializable.
func bareCompareIsCurrent(c *cluster) { checkReleasedLock(c) }

// A watch without a start revision reports no write that was acknowledged before it was requested.
func watchNowSkipsThePast(c *cluster) {
	// An earlier watch has opened the stream, as in a long-running application.
	c.onFollowers(func(m *member) { m.watch(clientv3.WithFilterPut()) })
	old := c.leader.put(0, "old")
	c.onFollowers(func(m *member) {
		ch := m.watch()
		m.put(0, "new")
		assume(m.events(ch, 1)[0].Kv.ModRevision > old, "the watch reported the earlier write at %d", old)
	})
}

// An event from a follower means that replication is complete, so any serializable read finds the key.
func eventIsOnEveryMember(c *cluster) {
	source := c.followers[c.leader.n/2%2]
	ch := source.watch()
	wait := c.leader.writers(1, 1)
	defer wait()
	rev := source.events(ch, 1)[0].Kv.ModRevision
	parallel(3, func(i int) {
		assume(c.members[i].get(0, clientv3.WithSerializable()).Count == 1, "member %d lacks the event at %d", i, rev)
	})
}

// The answer to a progress request covers every write that was acknowledged before the request.
func progressMeansCurrent(c *cluster) {
	m := c.followers[c.leader.n/2%2]
	ch := m.watch()
	// A watch gets no progress notification until the store has reached its start revision.
	c.leader.put(0, "first")
	m.events(ch, 1)
	rev := c.leader.put(0, "second")
	check(m.watcher.RequestProgress(m.ctx))
	for {
		select {
		case resp, ok := <-ch:
			if !ok {
				panic("watch closed")
			}
			check(resp.Err())
			if resp.IsProgressNotify() {
				assume(resp.Header.Revision >= rev, "progress at %d after a write at %d", resp.Header.Revision, rev)
				return
			}
		case <-time.After(200 * time.Millisecond):
			return // The server need not answer.
		}
	}
}

// compactOldValue overwrites a value, compacts it away and returns its revision.
func (c *cluster) compactOldValue() int64 {
	old := c.leader.put(0, "old")
	c.catchUp()
	must(c.leader.c.Compact(c.leader.ctx, c.leader.put(0, "new")))
	return old
}

func (m *member) assumeCompacted(rev int64) {
	_, err := m.c.Get(m.ctx, m.key(0), clientv3.WithRev(rev), clientv3.WithSerializable())
	assume(refusedWith(err, rpctypes.ErrCompacted), "revision %d is readable after compaction", rev)
}

// Once Compact has returned, no member serves an overwritten value.
func compactedOnEveryMember(c *cluster) {
	old := c.compactOldValue()
	c.onFollowers(func(m *member) { m.assumeCompacted(old) })
}

// Once all writes have returned, healthy members have equal hashes of their latest revision.
func latestHashesAgree(c *cluster) {
	c.leader.writers(4, 1)()
	hashes := make([]uint32, 3)
	parallel(3, func(i int) {
		m := c.members[i]
		hashes[i] = must(m.maintenance().HashKV(m.ctx, m.endpoint, 0)).Hash
	})
	assume(slices.Min(hashes) == slices.Max(hashes), "hashes %x", hashes)
}

// The list of leases includes every live lease whose grant has returned.
func grantedLeaseIsListed(c *cluster) {
	id := c.leader.lease(60)
	c.onFollowers(func(m *member) {
		leases := must(m.c.Leases(m.ctx)).Leases
		listed := slices.ContainsFunc(leases, func(l clientv3.LeaseStatus) bool { return l.ID == id })
		assume(listed, "lease %x is not listed", id)
	})
	must(c.leader.c.Revoke(c.leader.ctx, id))
}

// A later lease has a greater ID, so lease IDs can serve as fencing tokens.
func leaseIDsIncrease(c *cluster) {
	var ids []clientv3.LeaseID
	for i := range 4 {
		m := c.members[i%3]
		ids = append(ids, m.lease(60))
		must(m.c.Revoke(m.ctx, ids[i]))
	}
	assume(slices.IsSorted(ids), "IDs in order of granting: %x", ids)
}

// The remaining time of a lease never grows without a renewal, even if leadership moves.
func ttlOnlyFalls(c *cluster) {
	m := c.leader
	id := m.lease(60)
	time.Sleep(1100 * time.Millisecond)
	before := must(m.c.TimeToLive(m.ctx, id)).TTL
	c.moveLeader()
	after := must(m.c.TimeToLive(m.ctx, id)).TTL
	assume(after <= before, "the TTL rose from %d to %d", before, after)
}

// A planned transfer of leadership is invisible to writers, so they need no retries.
func handoverDropsNoWrite(c *cluster) {
	var keys atomic.Int64
	c.moveLeaderDuring(6, func(i int) {
		m, key := c.members[i%3], int(keys.Add(1))
		ctx, cancel := context.WithTimeout(m.ctx, time.Second)
		defer cancel()
		if _, err := m.c.Put(ctx, m.key(key), "v"); err != nil {
			time.Sleep(300 * time.Millisecond) // A put that was merely slow is no violation.
			assume(m.get(key).Count == 1, "a put was dropped: %v", err)
		}
	})
}

// MoveLeader is forwarded to the leader like a write, so it can be sent to any member.
func anyMemberMovesLeader(c *cluster) {
	m := c.members[c.leader.n%3]
	_, err := m.c.MoveLeader(m.ctx, m.id)
	assume(!refusedWith(err, rpctypes.ErrNotLeader), "member %x refused: %v", m.id, err)
}

// A default read on any member sees acknowledged writes, and later serializable reads there do too.
func linearizableOnAnyMember(c *cluster) {
	for key, writer := range c.members {
		rev := writer.put(key, "v")
		parallel(3, func(i int) {
			a := c.members[i].get(key)
			assume(a.Count == 1 && a.Header.Revision >= rev, "%d keys at %d after a write at %d", a.Count, a.Header.Revision, rev)
			b := c.members[i].get(key, clientv3.WithSerializable())
			assume(b.Count == 1 && b.Header.Revision >= a.Header.Revision, "%d keys at %d after a read at %d", b.Count, b.Header.Revision, a.Header.Revision)
		})
	}
}

// Any member continues a list from the same snapshot, if "future revision" errors are retried.
func nextPageWithRetry(c *cluster) {
	rev := c.leader.firstPage()
	wait := c.leader.writers(3, 1)
	defer wait()
	c.onFollowers(func(m *member) {
		resp, err := m.secondPage(rev)
		for refusedWith(err, rpctypes.ErrFutureRev) {
			time.Sleep(time.Millisecond)
			resp, err = m.secondPage(rev)
		}
		assume(len(resp.Kvs) == 1 && resp.Kvs[0].Version == 1, "second page at %d: %v", rev, resp.Kvs)
	})
}

// A transaction that contains a default read is linearizable, whichever branch it takes.
func compareWithReadIsCurrent(c *cluster) { checkReleasedLock(c, clientv3.OpGet(c.leader.key(0))) }

// A watch resumed on another member after the last revision seen neither skips nor repeats an event.
func watchResumesOnAnyMember(c *cluster) {
	last := c.leader.put(0, "v")
	wait := c.leader.writers(1, 3)
	defer wait()
	for i := range 3 {
		m := c.members[(c.leader.n+i)%3]
		kv := m.events(m.watch(clientv3.WithRev(last+1)), 1)[0].Kv
		assume(kv.Version == int64(i+2), "version %d, expected %d", kv.Version, i+2)
		last = kv.ModRevision
	}
}

// A member that has served a default read has applied every compaction that returned before it.
func compactedAfterBarrier(c *cluster) {
	old := c.compactOldValue()
	c.onFollowers(func(m *member) {
		assume(m.get(0).Count == 1, "compaction removed the current value")
		m.assumeCompacted(old)
	})
}

// A lease granted on one member can be used, renewed and revoked on the others.
func leaseWorksOnAnyMember(c *cluster) {
	n := c.leader.n
	granter, user, revoker := c.members[n%3], c.members[(n+1)%3], c.members[(n+2)%3]
	id := granter.lease(60)
	_, err := user.c.Put(user.ctx, user.key(0), "v", clientv3.WithLease(id))
	assume(!leaseMissing(err), "lease %x accepted no key", id)
	c.leader.get(0) // Renewals bypass the log, so let the leader apply the grant first.
	_, err = user.c.KeepAliveOnce(user.ctx, id)
	assume(!leaseMissing(err), "lease %x accepted no renewal", id)
	must(revoker.c.Revoke(revoker.ctx, id))
	parallel(3, func(i int) {
		assume(c.members[i].get(0).Count == 0, "the key outlived its lease on member %d", i)
	})
}

// A write that is guarded by a version and retried takes effect exactly once while leadership moves.
func handoverWithGuardedRetry(c *cluster) {
	versions := make([]int64, 3)
	c.moveLeaderDuring(3, func(i int) {
		m := c.members[i]
		unchanged := clientv3.Compare(clientv3.Version(m.key(i)), "=", versions[i])
		for timeout := 200 * time.Millisecond; ; timeout += 50 * time.Millisecond {
			ctx, cancel := context.WithTimeout(m.ctx, timeout)
			_, err := m.c.Txn(ctx).If(unchanged).Then(clientv3.OpPut(m.key(i), "v")).Commit()
			cancel()
			if err == nil {
				versions[i]++ // If the comparison failed, an earlier attempt took effect.
				return
			}
			check(m.ctx.Err())
			time.Sleep(10 * time.Millisecond)
		}
	})
	for i, want := range versions {
		kvs := c.leader.get(i).Kvs
		assume(len(kvs) == 1 && kvs[0].Version == want, "after %d writes: %v", want, kvs)
	}
}
