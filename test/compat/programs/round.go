package main

import (
	"context"
	"fmt"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// round holds what one round needs. Its methods panic on errors.
type round struct {
	ctx      context.Context
	c        *clientv3.Client
	watcher  clientv3.Watcher
	endpoint string
	prefix   string
	n        int
}

// violation is the only panic value that gives the verdict "fail".
type violation string

func assume(ok bool, format string, args ...any) {
	if !ok {
		panic(violation(fmt.Sprintf(format, args...)))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func capture(f func()) (problem any) {
	defer func() { problem = recover() }()
	f()
	return nil
}

// spawn starts f(0) to f(n-1) concurrently; wait joins them and repeats the first panic.
func spawn(n int, f func(i int)) (wait func()) {
	var wg sync.WaitGroup
	problems := make(chan any, n)
	for i := range n {
		wg.Add(1)
		go func() {
			defer wg.Done()
			if p := capture(func() { f(i) }); p != nil {
				problems <- p
			}
		}()
	}
	return func() {
		wg.Wait()
		if len(problems) > 0 {
			panic(<-problems)
		}
	}
}

func parallel(n int, f func(i int)) { spawn(n, f)() }

func (r *round) key(i int) string { return fmt.Sprintf("%s%04d", r.prefix, i) }

// put writes key i and returns the revision of the write.
func (r *round) put(i int, value string, opts ...clientv3.OpOption) int64 {
	return must(r.c.Put(r.ctx, r.key(i), value, opts...)).Header.Revision
}

// putTogether writes the keys in one transaction and returns its revision.
func (r *round) putTogether(keys ...int) int64 {
	var ops []clientv3.Op
	for _, i := range keys {
		ops = append(ops, clientv3.OpPut(r.key(i), "v"))
	}
	return must(r.c.Txn(r.ctx).Then(ops...).Commit()).Header.Revision
}

// writers starts n goroutines, each of which writes its own key count times.
func (r *round) writers(n, count int) (wait func()) {
	return spawn(n, func(i int) {
		for range count {
			r.put(i, "v")
		}
	})
}

func (r *round) get(i int, opts ...clientv3.OpOption) *clientv3.GetResponse {
	return must(r.c.Get(r.ctx, r.key(i), opts...))
}

func (r *round) list(opts ...clientv3.OpOption) *clientv3.GetResponse {
	return must(r.c.Get(r.ctx, r.prefix, append(opts, clientv3.WithPrefix())...))
}

// watch watches the round's prefix and waits until the server has created the watch.
func (r *round) watch(opts ...clientv3.OpOption) clientv3.WatchChan {
	opts = append(opts, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	ch := r.watcher.Watch(r.ctx, r.prefix, opts...)
	if !r.next(ch).Created {
		panic("the first watch response does not confirm creation")
	}
	return ch
}

// receive returns the next response, which may report compaction.
func (r *round) receive(ch clientv3.WatchChan) *clientv3.WatchResponse {
	resp, ok := <-ch // The round's deadline closes the channel.
	check(r.ctx.Err())
	if !ok {
		panic("watch closed")
	}
	if resp.CompactRevision == 0 {
		check(resp.Err())
	}
	return &resp
}

// next is like receive, but treats compaction as an error.
func (r *round) next(ch clientv3.WatchChan) *clientv3.WatchResponse {
	resp := r.receive(ch)
	check(resp.Err())
	return resp
}

// events reads responses until it has at least n events.
func (r *round) events(ch clientv3.WatchChan, n int) (events []*clientv3.Event) {
	for len(events) < n {
		events = append(events, r.next(ch).Events...)
	}
	return events
}
