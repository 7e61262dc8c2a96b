package main

import (
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var watchPrograms = []program{
	{"event-before-reply", wrong, 500, eventBeforeReply},
	{"reply-before-event", wrong, 500, replyBeforeEvent},
	{"watchers-in-creation-order", wrong, 300, watchersInCreationOrder},
	{"stream-in-revision-order", wrong, 50, streamInRevisionOrder},
	{"one-revision-per-response", wrong, 50, oneRevisionPerResponse},
	{"catch-up-in-one-response", wrong, 3, catchUpInOneResponse},
	{"quiet-means-caught-up", wrong, 50, quietMeansCaughtUp},
	{"created-survives-compaction", wrong, 50, createdSurvivesCompaction},
	{"previous-value-always-there", wrong, 50, previousValueAlwaysThere},
	{"progress-always-answered", wrong, 50, progressAlwaysAnswered},
	{"cancel-flushes-events", wrong, 100, cancelFlushesEvents},
	{"list-then-watch-now", wrong, 300, listThenWatchNow},
	{"list-then-watch-revision", right, 50, listThenWatchRevision},
	{"transactions-arrive-whole", right, 30, transactionsArriveWhole},
	{"progress-is-a-bookmark", right, 200, progressIsABookmark},
	{"event-is-readable", right, 200, eventIsReadable},
	{"complete-or-compacted", right, 30, completeOrCompacted},
}

// stream opens a bare gRPC stream, which shows the order of responses across watchers.
func (r *round) stream() pb.Watch_WatchClient {
	return must(pb.NewWatchClient(r.c.ActiveConnection()).Watch(r.ctx))
}

// subscribe adds a watcher to an idle stream and returns its ID.
func subscribe(s pb.Watch_WatchClient, key string, rev int64) int64 {
	req := &pb.WatchCreateRequest{Key: []byte(key), StartRevision: rev}
	check(s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}))
	resp := must(s.Recv())
	if !resp.Created || resp.Canceled {
		panic("the watch was not created")
	}
	return resp.WatchId
}

// A cache fed by a watch holds a write by the time Put returns.
func eventBeforeReply(r *round) {
	ch := r.watch()
	var cached atomic.Int64
	wait := spawn(1, func(int) {
		cached.Store(r.events(ch, 1)[0].Kv.ModRevision)
	})
	rev := r.put(0, "v")
	seen := cached.Load()
	wait()
	assume(seen == rev, "the cache lacked revision %d", rev)
}

// A writer can record its revision in time to recognize its own event.
func replyBeforeEvent(r *round) {
	ch := r.watch()
	var own atomic.Int64
	wait := spawn(1, func(int) {
		rev := r.events(ch, 1)[0].Kv.ModRevision
		assume(own.Load() == rev, "event %d came before the reply", rev)
	})
	own.Store(r.put(0, "v"))
	wait()
}

// Watchers of one key on one stream are notified in order of creation.
func watchersInCreationOrder(r *round) {
	s := r.stream()
	var ids []int64
	for range 3 {
		ids = append(ids, subscribe(s, r.key(0), 0))
	}
	r.put(0, "v")
	for _, want := range ids {
		got := must(s.Recv()).WatchId
		assume(got == want, "watcher %d came before watcher %d", got, want)
	}
}

// Revisions never decrease across the watchers of a stream, so one checkpoint serves all.
func streamInRevisionOrder(r *round) {
	s := r.stream()
	subscribe(s, r.key(0), 0)
	subscribe(s, r.key(1), r.put(1, "old"))
	r.put(0, "new")
	var checkpoint int64
	for range 2 {
		rev := must(s.Recv()).Events[0].Kv.ModRevision
		assume(rev >= checkpoint, "revision %d after %d", rev, checkpoint)
		checkpoint = rev
	}
}

// Writes made after a watch is created each arrive in a response of their own.
func oneRevisionPerResponse(r *round) {
	rev := r.put(0, "v")
	ch := r.watch(clientv3.WithRev(rev))
	r.put(1, "v")
	last := r.put(2, "v")
	for rev < last {
		events := r.next(ch).Events
		assume(len(events) == 1, "%d writes in one response", len(events))
		rev = events[0].Kv.ModRevision
	}
}

// A watcher has all events up to the header revision of a response with events.
func catchUpInOneResponse(r *round) {
	first := r.put(0, "v")
	wait := r.writers(50, 22)
	wait()
	ch := r.watch(clientv3.WithRev(first))
	resp := r.next(ch)
	last := resp.Events[len(resp.Events)-1].Kv.ModRevision
	header := resp.Header.Revision
	assume(last == header, "header %d, but events end at %d", header, last)
}

// A watch that is silent for 50 ms after its creation has no history to deliver.
func quietMeansCaughtUp(r *round) {
	rev := r.put(0, "v")
	ch := r.watch(clientv3.WithRev(rev))
	select {
	case resp := <-ch:
		check(resp.Err())
	case <-time.After(50 * time.Millisecond):
		late := r.next(ch).Events
		assume(len(late) == 0, "revision %d came after the silence", rev)
	}
}

// Once a watch is created, the history that it asked for can be compacted.
func createdSurvivesCompaction(r *round) {
	first := r.put(0, "a")
	last := r.put(0, "b")
	ch := r.watch(clientv3.WithRev(first))
	must(r.c.Compact(r.ctx, last))
	for seen := 0; seen < 2; {
		resp := r.receive(ch)
		assume(resp.CompactRevision == 0, "canceled by compaction at %d", resp.CompactRevision)
		seen += len(resp.Events)
	}
}

// An update carries its previous value if the watch was created before the compaction.
func previousValueAlwaysThere(r *round) {
	r.put(0, "a")
	rev := r.put(0, "b")
	ch := r.watch(clientv3.WithRev(rev), clientv3.WithPrevKV())
	must(r.c.Compact(r.ctx, rev))
	r.put(0, "c")
	for _, ev := range r.events(ch, 2) {
		assume(ev.PrevKv != nil, "no previous value at revision %d", ev.Kv.ModRevision)
	}
}

// Every progress request on a created watch gets an answer.
func progressAlwaysAnswered(r *round) {
	ch := r.watch(clientv3.WithRev(r.put(0, "v")))
	check(r.watcher.RequestProgress(r.ctx))
	timeout := time.After(2 * time.Second)
	for answered := false; !answered; {
		select {
		case resp, ok := <-ch:
			if !ok {
				panic("watch closed")
			}
			check(resp.Err())
			answered = resp.IsProgressNotify()
		case <-timeout:
			assume(false, "no progress notification in two seconds")
		}
	}
}

// The events of all acknowledged writes arrive before the confirmation of a cancellation.
func cancelFlushesEvents(r *round) {
	s := r.stream()
	req := &pb.WatchCancelRequest{WatchId: subscribe(s, r.key(0), r.put(0, "a"))}
	r.put(0, "b")
	check(s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: req}}))
	seen := 0
	for resp := must(s.Recv()); !resp.Canceled; resp = must(s.Recv()) {
		seen += len(resp.Events)
	}
	assume(seen == 2, "%d of 2 events before the cancellation", seen)
}

// No write falls between a list and a watch without a start revision.
func listThenWatchNow(r *round) {
	wait := r.writers(1, 4)
	listed := r.list().Header.Revision
	ch := r.watch()
	wait()
	r.put(0, "end")
	events := r.events(ch, 1)
	first := events[0].Kv.ModRevision
	assume(first <= listed+1, "listed at %d, first event at %d", listed, first)
}

// A watch from the revision after a list delivers every later write once, in order.
func listThenWatchRevision(r *round) {
	wait := r.writers(3, 10)
	rev := r.list().Header.Revision
	ch := r.watch(clientv3.WithRev(rev + 1))
	wait()
	for range 2 { // The second write follows the catch-up.
		for last := r.put(0, "end"); rev < last; {
			for _, ev := range r.next(ch).Events {
				rev++
				assume(ev.Kv.ModRevision == rev, "event %d, expected %d", ev.Kv.ModRevision, rev)
			}
		}
	}
}

// A transaction's events share a response and keep their order, both live and in catch-up.
func transactionsArriveWhole(r *round) {
	order := []int{2, 0, 1}
	live := r.watch()
	replay := r.watch(clientv3.WithRev(r.putTogether(order...)))
	parallel(5, func(int) { r.putTogether(order...) })
	for _, ch := range []clientv3.WatchChan{live, replay} {
		for seen := 0; seen < 18; {
			events := r.next(ch).Events
			assume(len(events)%3 == 0, "a response has %d events", len(events))
			for i, ev := range events {
				sameRev := ev.Kv.ModRevision == events[i-i%3].Kv.ModRevision
				assume(sameRev && string(ev.Kv.Key) == r.key(order[i%3]), "event %d is %v", i, ev)
			}
			seen += len(events)
		}
	}
}

// A progress notification neither overtakes an event nor lags behind a delivered one.
func progressIsABookmark(r *round) {
	first := r.put(0, "v")
	seen, start := first, int64(0)
	if r.n%10 == 0 {
		seen, start = first-1, first
	}
	ch := r.watch(clientv3.WithRev(start))
	parallel(3, func(i int) {
		for range 4 {
			r.put(i, "v")
			check(r.watcher.RequestProgress(r.ctx))
		}
	})
	for last := r.put(0, "end"); seen < last; {
		resp := r.next(ch)
		if resp.IsProgressNotify() {
			assume(resp.Header.Revision == seen, "progress %d after event %d", resp.Header.Revision, seen)
		}
		for _, ev := range resp.Events {
			seen = ev.Kv.ModRevision
		}
	}
}

// A linearizable read made after an event is at least as new as that event.
func eventIsReadable(r *round) {
	ch := r.watch()
	wait := r.writers(1, 4)
	for seen := 0; seen < 4; {
		events := r.events(ch, 1)
		seen += len(events)
		rev := events[len(events)-1].Kv.ModRevision
		kvs := r.get(0).Kvs
		assume(len(kvs) == 1 && kvs[0].ModRevision >= rev, "read %v after event %d", kvs, rev)
	}
	wait()
}

// A watch that races with compaction has no gaps and is canceled only if it needs lost history.
func completeOrCompacted(r *round) {
	revs := []int64{r.put(0, "a"), r.put(0, "b"), r.put(0, "c")}
	want := revs[r.n%3]
	wait := spawn(1, func(int) { must(r.c.Compact(r.ctx, revs[1])) })
	ch := r.watch(clientv3.WithRev(want))
	wait()
	for last := r.put(0, "end"); want <= last; {
		resp := r.receive(ch)
		if at := resp.CompactRevision; at != 0 {
			assume(at == revs[1] && want < at, "compacted at %d while waiting for %d", at, want)
			return
		}
		for _, ev := range resp.Events {
			assume(ev.Kv.ModRevision == want, "event %d, expected %d", ev.Kv.ModRevision, want)
			want++
		}
	}
}
