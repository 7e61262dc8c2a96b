// Runs the combinations of group.ts on etcd-io/raft. As in etcd's loop, a member takes no ticks and
// no Ready during a sync, and only a leader sends before it. Reads a plan as JSON, and prints the
// longest wait of each case in ticks.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"slices"
	"strconv"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

type combination struct {
	PreVote       bool
	Healths, Cuts []string
}

var plan struct {
	ElectionTicks, SlowSyncTicks, FaultTicks, WriteEveryTicks int
	Cases                                                     []combination
}

type host struct {
	node         *raft.RawNode
	storage      *raft.MemoryStorage
	health       string
	syncing      *raft.Ready
	syncingSince int
	missedTick   bool
}

type group struct {
	hosts            []*host
	cuts             []string
	messages         []*pb.Message
	now, newestWrite int
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func newHost(id uint64, voters []uint64, preVote bool) *host {
	index, term := uint64(2), uint64(1)
	storage := raft.NewMemoryStorage()
	metadata := &pb.SnapshotMetadata{Index: &index, Term: &term, ConfState: &pb.ConfState{Voters: voters}}
	check(storage.ApplySnapshot(&pb.Snapshot{Metadata: metadata}))
	node, err := raft.NewRawNode(&raft.Config{
		ID: id, ElectionTick: plan.ElectionTicks, HeartbeatTick: 1, Storage: storage,
		MaxSizePerMsg: 1e6, MaxInflightMsgs: 512, CheckQuorum: true, PreVote: preVote,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	check(err)
	return &host{node: node, storage: storage, health: "healthy"}
}

func (g *group) work(h *host) {
	syncTicks := map[string]int{"slow": plan.SlowSyncTicks, "hung": math.MaxInt}[h.health]
	for h.health != "dead" {
		if ready := h.syncing; ready != nil {
			if ready.MustSync && g.now-h.syncingSince < syncTicks {
				return
			}
			check(h.storage.Append(ready.Entries))
			g.messages = append(g.messages, ready.Messages...)
			h.node.Advance(*ready)
			h.syncing = nil
		}
		if h.missedTick {
			h.missedTick = false
			h.node.Tick()
		}
		if !h.node.HasReady() {
			return
		}
		ready := h.node.Ready()
		for _, entry := range ready.CommittedEntries {
			proposed, _ := strconv.Atoi(string(entry.GetData()))
			g.newestWrite = max(g.newestWrite, proposed)
		}
		if h.node.BasicStatus().RaftState == raft.StateLeader {
			g.messages, ready.Messages = append(g.messages, ready.Messages...), nil
		}
		h.syncing, h.syncingSince = &ready, g.now
	}
}

func (g *group) tick() {
	g.now++
	for _, h := range g.hosts {
		h.missedTick = true
		if g.now%plan.WriteEveryTicks == 0 {
			_ = h.node.Propose([]byte(strconv.Itoa(g.now))) // It is dropped without a leader.
		}
	}
	for {
		for _, h := range g.hosts {
			g.work(h)
		}
		if len(g.messages) == 0 {
			return
		}
		for _, m := range g.messages {
			if !slices.Contains(g.cuts, fmt.Sprintf("%d>%d", m.GetFrom(), m.GetTo())) {
				_ = g.hosts[m.GetTo()-1].node.Step(m) // So is a forwarded proposal.
			}
		}
		g.messages = nil
	}
}

func longestWait(one combination) int {
	var g group
	var voters []uint64
	for i := range one.Healths {
		voters = append(voters, uint64(i+1))
	}
	for _, id := range voters {
		g.hosts = append(g.hosts, newHost(id, voters, one.PreVote))
	}
	check(g.hosts[0].node.Campaign())
	for g.now <= plan.WriteEveryTicks {
		g.tick()
	}
	for i, h := range g.hosts {
		h.health = one.Healths[i]
	}
	g.cuts = one.Cuts
	longest, since, newest := 0, g.now, g.now
	for range plan.FaultTicks {
		g.tick()
		longest = max(longest, g.now-since)
		if g.newestWrite > newest {
			since, newest = g.now, g.newestWrite
		}
	}
	return longest
}

func main() {
	check(json.NewDecoder(os.Stdin).Decode(&plan))
	var waits []int
	for _, one := range plan.Cases {
		waits = append(waits, longestWait(one))
	}
	check(json.NewEncoder(os.Stdout).Encode(waits))
}
