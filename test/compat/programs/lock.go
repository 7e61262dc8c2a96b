package main

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var lockPrograms = []program{
	{"free-lock-has-a-taker", wrong, 300, freeLockHasATaker},
	{"observer-sees-every-leader", wrong, 100, observerSeesEveryLeader},
	{"lock-is-exclusive-and-fair", right, 40, lockIsExclusiveAndFair},
	{"stm-counter", right, 100, stmCounter},
}

// session returns a session whose renewals stop with the round.
func (r *round) session() *concurrency.Session {
	return must(concurrency.NewSession(r.c, concurrency.WithContext(r.ctx)))
}

// After the holder unlocks, either its own TryLock or a rival's succeeds.
func freeLockHasATaker(r *round) {
	var locks []*concurrency.Mutex
	for range 4 {
		locks = append(locks, concurrency.NewMutex(r.session(), r.key(0)))
	}
	check(locks[0].TryLock(r.ctx))
	var taken atomic.Bool
	parallel(len(locks), func(i int) {
		if i == 0 {
			check(locks[i].Unlock(r.ctx))
		}
		if err := locks[i].TryLock(r.ctx); !errors.Is(err, concurrency.ErrLocked) {
			check(err)
			taken.Store(true)
		}
	})
	assume(taken.Load(), "every TryLock failed, yet nobody holds the lock")
}

// lateWatcher creates each watch after a delay, as a client on a distant or busy machine does.
type lateWatcher struct {
	clientv3.Watcher
	delay time.Duration
}

func (w lateWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	time.Sleep(w.delay)
	return w.Watcher.Watch(ctx, key, opts...)
}

// A running observer reports every leader, however short its term.
//
// It misses one if its watch is created after the resignation, and so waits up to 100 ms to be
// synced. An observer without a delay nearly always wins that race against a write to a disk.
func observerSeesEveryLeader(r *round) {
	e := concurrency.NewElection(r.session(), r.key(0))
	check(e.Campaign(r.ctx, "a"))
	late := clientv3.NewCtxClient(r.ctx)
	late.KV, late.Lease = r.c.KV, r.c.Lease
	late.Watcher = lateWatcher{r.watcher, time.Duration(r.n%20) * time.Millisecond}
	observer := must(concurrency.NewSession(late, concurrency.WithContext(r.ctx)))
	ch := concurrency.NewElection(observer, r.key(0)).Observe(r.ctx)
	leader := func() string {
		resp, ok := <-ch
		if !ok {
			panic("observation ended")
		}
		return string(resp.Kvs[0].Value)
	}
	got := leader()
	for _, name := range []string{"b", "c"} {
		check(e.Resign(r.ctx))
		check(e.Campaign(r.ctx, name))
	}
	for got == "a" {
		got = leader()
	}
	assume(got == "b", "observed leader %s directly after a", got)
}

// A mutex has one holder at a time, in order of the creation of the holders' keys.
func lockIsExclusiveAndFair(r *round) {
	var holders, token atomic.Int64
	parallel(4, func(int) {
		s := r.session()
		defer s.Close()
		m := concurrency.NewMutex(s, r.key(0))
		check(m.Lock(r.ctx))
		assume(holders.Add(1) == 1, "two holders")
		kvs := must(r.c.Get(r.ctx, m.Key())).Kvs
		assume(len(kvs) == 1, "the holder has no key")
		rev := kvs[0].CreateRevision
		assume(token.Swap(rev) < rev, "waiter %d was overtaken", rev)
		time.Sleep(time.Millisecond)
		holders.Add(-1)
		check(m.Unlock(r.ctx))
	})
}

// Concurrent STM increments each take effect exactly once.
func stmCounter(r *round) {
	r.put(0, "0")
	increment := func(s concurrency.STM) error {
		n, err := strconv.Atoi(s.Get(r.key(0)))
		s.Put(r.key(0), strconv.Itoa(n+1))
		return err
	}
	parallel(4, func(int) {
		must(concurrency.NewSTM(r.c, increment, concurrency.WithAbortContext(r.ctx)))
	})
	kv := r.get(0).Kvs[0]
	assume(string(kv.Value) == "4" && kv.Version == 5, "value %s at version %d", kv.Value, kv.Version)
}
