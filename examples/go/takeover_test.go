package example

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"etcd-node.invalid/etcdtest"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// scheduler is a service that works for as long as it leads.
type scheduler struct {
	election *concurrency.Election
	// elected is closed when it starts to work, and stopped when it has stepped down.
	elected, stopped chan struct{}
}

func startScheduler(t *testing.T, etcd etcdtest.Handle, name string, ignoresLoss bool) scheduler {
	client := connect(t, etcd)
	session, err := concurrency.NewSession(client, concurrency.WithTTL(60))
	check(t, err)
	s := scheduler{concurrency.NewElection(session, "scheduler"), make(chan struct{}), make(chan struct{})}
	lost := session.Done()
	if ignoresLoss {
		lost = nil
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if s.election.Campaign(t.Context(), name) != nil {
			return
		}
		close(s.elected)
		for t.Context().Err() == nil {
			select {
			case <-lost:
				close(s.stopped)
				return
			case <-time.After(50 * time.Millisecond):
				_, _ = client.Put(t.Context(), "last-run", name) // The next run retries.
			}
		}
	})
	return s
}

func await(event <-chan struct{}, timeout time.Duration) error {
	select {
	case <-event:
		return nil
	case <-time.After(timeout):
		return context.DeadlineExceeded
	}
}

// takeOver expires the leader's lease, waits for the standby, and returns the former leader.
func takeOver(t *testing.T, ignoresLoss bool) scheduler {
	cluster := etcdtest.StartCluster(t, 3, etcdtest.Options{})
	first := startScheduler(t, cluster, "a", ignoresLoss)
	check(t, await(first.elected, 15*time.Second))
	standby := startScheduler(t, cluster, "b", ignoresLoss)
	cluster.Call(t, "waitForCall", etcdtest.Fields{"method": "put", "key": "last-run"})

	cluster.ExpireLeasesOf(t, etcdtest.Leases{Key: first.election.Key(), NotifyHolder: true})
	check(t, await(standby.elected, 15*time.Second))
	if cluster.Dump(t)[standby.election.Key()] != "b" {
		t.Fatal("the standby leads without a key")
	}
	return first
}

func TestStandbyTakesOverAndLeaderStepsDown(t *testing.T) {
	t.Parallel()
	// Without NotifyHolder, the leader would learn of its loss at its next renewal, after 20 s.
	check(t, await(takeOver(t, false).stopped, 10*time.Second))
}

func TestTakeoverExposesLeaderThatIgnoresItsLoss(t *testing.T) {
	t.Parallel()
	if !errors.Is(await(takeOver(t, true).stopped, time.Second), context.DeadlineExceeded) {
		t.Fatal("the faulty leader has stepped down")
	}
}
