// Run with: go test ./...
package example

import (
	"errors"
	"testing"

	"etcd-node.invalid/etcdtest"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func connect(t *testing.T, to etcdtest.Handle) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: to.ClientURLs, Logger: zap.NewNop()})
	check(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func put(t *testing.T, client *clientv3.Client, key, value string, opts ...clientv3.OpOption) int64 {
	t.Helper()
	response, err := client.Put(t.Context(), key, value, opts...)
	check(t, err)
	return response.Header.Revision
}

// expect checks a value, which is "" for a missing key, and returns the store's revision.
func expect(t *testing.T, client *clientv3.Client, key, want string) int64 {
	t.Helper()
	response, err := client.Get(t.Context(), key)
	check(t, err)
	got := ""
	if len(response.Kvs) > 0 {
		got = string(response.Kvs[0].Value)
	}
	if got != want {
		t.Fatalf("%s is %q, want %q", key, got, want)
	}
	return response.Header.Revision
}

func TestLeaseExpiresWithoutWaiting(t *testing.T) {
	t.Parallel()
	store := etcdtest.StartStore(t, etcdtest.Options{})
	client := connect(t, store)
	lease, err := client.Grant(t.Context(), 60)
	check(t, err)
	put(t, client, "service/a", "10.0.0.1", clientv3.WithLease(lease.ID))
	expect(t, client, "service/a", "10.0.0.1")
	store.ExpireLeasesOf(t, etcdtest.Leases{Key: "service/a"})
	expect(t, client, "service/a", "")
}

func TestWriteSurvivesCrashOfLeader(t *testing.T) {
	t.Parallel()
	cluster := etcdtest.StartCluster(t, 3, etcdtest.Options{})
	client := connect(t, cluster)
	put(t, client, "job", "done")
	old := cluster.Leader(t)
	cluster.Crash(t, old.Name)
	defer cluster.Heal(t)
	// This waits until the election is over.
	if cluster.Leader(t).Name == old.Name {
		t.Fatal("the crashed member still leads")
	}
	expect(t, client, "job", "done")
}

func TestWriteTakesEffectAlthoughResponseIsLost(t *testing.T) {
	t.Parallel()
	store := etcdtest.StartStore(t, etcdtest.Options{})
	client := connect(t, store)
	fault := store.Fail(t, etcdtest.CallFault{Method: "put", IsCarriedOut: true})
	defer store.Heal(t)
	if _, err := client.Put(t.Context(), "owner", "me"); status.Code(err) != codes.Unavailable {
		t.Fatalf("got %v, want Unavailable", err)
	}
	if hits := fault.Refresh(t).Hits; hits != 1 {
		t.Fatalf("%d hits, want 1", hits)
	}
	expect(t, client, "owner", "me")
}

func TestWatchResumesAfterItsLastEvent(t *testing.T) {
	t.Parallel()
	store := etcdtest.StartStore(t, etcdtest.Options{})
	client := connect(t, store)
	responses := client.Watch(t.Context(), "config")
	seen := put(t, client, "config", "1")
	<-responses
	store.Fail(t, etcdtest.CallFault{Method: "watch", Key: "config"})
	defer store.Heal(t)
	again := store.Call(t, "waitForCall", etcdtest.Fields{"method": "watch", "count": 2}).Awaited
	if again.RequestedRevision != seen+1 {
		t.Fatalf("resumed at revision %d, want %d", again.RequestedRevision, seen+1)
	}
}

func TestWatchResumesAcrossCompaction(t *testing.T) {
	t.Parallel()
	store := etcdtest.StartStore(t, etcdtest.Options{})
	link := store.Link(t)
	writer, watcher := connect(t, store), connect(t, link)
	responses := watcher.Watch(t.Context(), "config", clientv3.WithRev(put(t, writer, "config", "1")))
	if first := <-responses; len(first.Events) != 1 {
		t.Fatalf("got %+v, want one event", first)
	}

	cut := link.Cut(t)
	defer store.Heal(t)
	put(t, writer, "config", "2")
	_, err := writer.Compact(t.Context(), put(t, writer, "config", "3"))
	check(t, err)
	cut.Clear(t)

	// The client reconnects, but the missed events are gone: read the value, and watch from there.
	if resumed := <-responses; !errors.Is(resumed.Err(), rpctypes.ErrCompacted) {
		t.Fatalf("got %+v, want a compaction", resumed)
	}
	revision := expect(t, watcher, "config", "3")
	put(t, writer, "config", "4")
	next := <-watcher.Watch(t.Context(), "config", clientv3.WithRev(revision+1))
	if len(next.Events) != 1 || string(next.Events[0].Kv.Value) != "4" {
		t.Fatalf("got %+v, want the value 4", next)
	}
}
