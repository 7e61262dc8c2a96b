package main

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var leasePrograms = []program{
	{"lease-keys-stable", wrong, 200, leaseKeysStable},
	{"lease-list-by-id", wrong, 300, leaseListByID},
	{"expiry-on-time", wrong, 3, expiryOnTime},
	{"expiry-in-grant-order", wrong, 3, expiryInGrantOrder},
	{"expiry-keeps-spacing", wrong, 3, expiryKeepsSpacing},
	{"writable-means-renewable", wrong, 3, writableMeansRenewable},
	{"zero-ttl-means-gone", wrong, 3, zeroTTLMeansGone},
	{"no-early-expiry", right, 2, noEarlyExpiry},
	{"revoke-leaves-no-orphans", right, 200, revokeLeavesNoOrphans},
	{"revoke-is-atomic", right, 200, revokeIsAtomic},
}

// lease grants a lease and attaches the given keys to it.
func (r *round) lease(ttl int64, keys ...int) clientv3.LeaseID {
	id := must(r.c.Grant(r.ctx, ttl)).ID
	for _, i := range keys {
		r.put(i, "v", clientv3.WithLease(id))
	}
	return id
}

// leaseMissing reports whether err means "lease not found", and panics on other errors.
func leaseMissing(err error) bool {
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return true
	}
	check(err)
	return false
}

// An unchanged lease lists its keys in the same order each time.
func leaseKeysStable(r *round) {
	id := r.lease(60, 0, 1, 2)
	read := func() (keys []string) {
		for _, key := range must(r.c.TimeToLive(r.ctx, id, clientv3.WithAttachedKeys())).Keys {
			keys = append(keys, string(key))
		}
		return keys
	}
	a, b := read(), read()
	assume(slices.Equal(a, b), "first %v, then %v", a, b)
}

// Leases of equal TTL that were granted concurrently are listed in order of ID.
func leaseListByID(r *round) {
	parallel(12, func(int) { r.lease(60) })
	var ids []clientv3.LeaseID
	for _, lease := range must(r.c.Leases(r.ctx)).Leases {
		ids = append(ids, lease.ID)
	}
	assume(slices.IsSorted(ids), "listed %v", ids)
	parallel(len(ids), func(i int) {
		must(r.c.Revoke(r.ctx, ids[i]))
	})
}

// A key is gone 150 ms after its lease's TTL has elapsed.
func expiryOnTime(r *round) {
	parallel(5, func(i int) {
		time.Sleep(time.Duration(i) * 100 * time.Millisecond)
		lease := must(r.c.Grant(r.ctx, 2))
		due := time.Now().Add(time.Duration(lease.TTL) * time.Second)
		r.put(i, "v", clientv3.WithLease(lease.ID))
		time.Sleep(time.Until(due) + 150*time.Millisecond)
		assume(r.get(i).Count == 0, "key %d outlived its TTL by 150 ms", i)
	})
}

// Leases of equal TTL expire in the order in which they were granted.
func expiryInGrantOrder(r *round) {
	const leases = 12
	ch := r.watch(clientv3.WithFilterPut())
	for i := range leases {
		r.lease(2, i)
	}
	for i, ev := range r.events(ch, leases) {
		assume(string(ev.Kv.Key) == r.key(i), "deletion %d is of %s", i, ev.Kv.Key)
	}
}

// Leases granted 150 ms apart expire at least 30 ms apart.
func expiryKeepsSpacing(r *round) {
	ch := r.watch(clientv3.WithFilterPut())
	for i := range 4 {
		r.lease(2, i)
		time.Sleep(150 * time.Millisecond)
	}
	var previous time.Time
	for range 4 {
		n := len(r.events(ch, 1))
		gap := time.Since(previous)
		assume(n == 1 && gap >= 30*time.Millisecond, "%d deletions after a gap of %v", n, gap)
		previous = time.Now()
	}
}

// A lease that has just accepted a key can be renewed.
func writableMeansRenewable(r *round) {
	parallel(5, func(i int) {
		time.Sleep(time.Duration(i) * 100 * time.Millisecond)
		id := r.lease(2)
		time.Sleep(2050 * time.Millisecond)
		if _, err := r.c.Put(r.ctx, r.key(i), "v", clientv3.WithLease(id)); leaseMissing(err) {
			return
		}
		_, err := r.c.KeepAliveOnce(r.ctx, id)
		assume(!leaseMissing(err), "lease %x accepted a key but no renewal", id)
	})
}

// A lease that reports no remaining time has lost its keys.
func zeroTTLMeansGone(r *round) {
	id := r.lease(2, 0)
	for {
		ttl := must(r.c.TimeToLive(r.ctx, id)).TTL
		if ttl <= 0 {
			assume(r.get(0).Count == 0, "the key exists at TTL %d", ttl)
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// A key lives for the whole TTL, counted from the start of a successful renewal.
func noEarlyExpiry(r *round) {
	parallel(6, func(i int) {
		id := r.lease(2, i)
		time.Sleep(time.Duration(i) * 90 * time.Millisecond)
		start := time.Now()
		ttl := time.Duration(must(r.c.KeepAliveOnce(r.ctx, id)).TTL) * time.Second
		for r.get(i).Count > 0 {
			time.Sleep(5 * time.Millisecond)
		}
		lived := time.Since(start)
		assume(lived >= ttl, "the key lived for %v of %v", lived, ttl)
	})
}

// A put that races with a revocation is either refused or deleted with the lease.
func revokeLeavesNoOrphans(r *round) {
	id := r.lease(60, 9)
	parallel(5, func(i int) {
		if i == r.n%5 {
			must(r.c.Revoke(r.ctx, id))
		} else if _, err := r.c.Put(r.ctx, r.key(i), "v", clientv3.WithLease(id)); !leaseMissing(err) {
			return
		}
		assume(r.list().Count == 0, "keys remain after the lease was reported gone")
	})
	assume(r.list().Count == 0, "a put outlived its lease")
	assume(must(r.c.TimeToLive(r.ctx, id)).TTL == -1, "the revoked lease has a TTL")
}

// Revocation deletes, at one revision, exactly the keys that are still attached.
func revokeIsAtomic(r *round) {
	id := r.lease(60, 2, 0, 3, 1)
	rev := r.put(3, "detached")
	ch := r.watch(clientv3.WithRev(rev + 1))
	wait := spawn(3, func(int) {
		n := r.list().Count
		assume(n == 4 || n == 1, "read %d keys", n)
	})
	must(r.c.Revoke(r.ctx, id))
	wait()
	events := r.events(ch, 1)
	assume(len(events) == 3, "%d deletions in the response", len(events))
	for _, ev := range events {
		deleted := ev.Type == clientv3.EventTypeDelete && ev.Kv.ModRevision == rev+1
		assume(deleted && string(ev.Kv.Key) != r.key(3), "unexpected event %v", ev)
	}
}
