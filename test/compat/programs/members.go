package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// No round starts after this time, if the program is expected to pass.
const clusterBudget = 2 * time.Second

type clusterProgram struct {
	name, kind string
	body       func(*cluster)
}

// member is a round whose client talks to one member only.
type member struct {
	round
	id uint64
}

// cluster holds three members, which share the round's prefix and deadline.
type cluster struct {
	members   []*member // In the order of the endpoints.
	leader    *member
	followers []*member
}

// runCluster runs p on three comma-separated endpoints. A single endpoint plays all three parts.
func runCluster(p clusterProgram, endpoints string) result {
	res := result{Name: p.name, Verdict: "pass"}
	problem := capture(func() {
		urls := strings.Split(endpoints, ",")
		if len(urls) != 1 && len(urls) != 3 {
			panic("expected one endpoint or three")
		}
		c := &cluster{}
		for i := range 3 {
			url := urls[i%len(urls)]
			if !strings.Contains(url, "://") {
				url = "http://" + url
			}
			client := must(clientv3.New(clientv3.Config{Endpoints: []string{url}, DialTimeout: roundTimeout}))
			defer client.Close()
			c.members = append(c.members, &member{round: round{c: client, endpoint: url}})
		}
		budget := clusterBudget
		if p.kind == wrong && len(urls) == 3 {
			budget = patience * runBudget
		}
		for start := time.Now(); time.Since(start) < budget; {
			res.Rounds++
			c.runRound(p, res.Rounds)
		}
	})
	if problem != nil {
		res.Verdict, res.Detail = "error", fmt.Sprint(problem)
		if _, ok := problem.(violation); ok {
			res.Verdict = "fail"
		}
	}
	return res
}

func (c *cluster) runRound(p clusterProgram, n int) {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	for _, m := range c.members {
		m.ctx, m.prefix, m.n = ctx, fmt.Sprintf("/%s/%04d/", p.name, n), n
		m.watcher = clientv3.NewWatcher(m.c)
		defer m.watcher.Close()
	}
	c.findLeader()
	p.body(c)
}

func (m *member) status() *clientv3.StatusResponse {
	return must(m.maintenance().Status(m.ctx, m.endpoint))
}

// findLeader waits until all members name the same leader and have caught up with it.
func (c *cluster) findLeader() {
	for {
		var named []uint64
		for _, m := range c.members {
			s := m.status()
			m.id = s.Header.MemberId
			named = append(named, s.Leader)
		}
		i := slices.IndexFunc(c.members, func(m *member) bool { return m.id == named[0] })
		if i >= 0 && slices.Min(named) == slices.Max(named) {
			c.leader = c.members[i]
			c.followers = []*member{c.members[(i+1)%3], c.members[(i+2)%3]}
			c.catchUp()
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// catchUp waits until every member has applied all acknowledged writes.
func (c *cluster) catchUp() {
	parallel(3, func(i int) { c.members[i].get(0) })
}

// moveLeader hands leadership to a follower. On a single member it succeeds and does nothing.
func (c *cluster) moveLeader() {
	must(c.leader.c.MoveLeader(c.leader.ctx, c.followers[0].id))
	c.findLeader()
}

// onFollowers calls f for both followers concurrently.
func (c *cluster) onFollowers(f func(*member)) {
	parallel(2, func(i int) { f(c.followers[i]) })
}

// repeat calls f from n goroutines, each at least once, until stop is called.
func repeat(n int, f func(i int)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	wait := spawn(n, func(i int) {
		for more := true; more; more = ctx.Err() == nil {
			f(i)
		}
	})
	return func() {
		cancel()
		wait()
	}
}

// busy runs body while, in every second round, three writers update an unrelated key.
func busy(body func(*cluster)) func(*cluster) {
	return func(c *cluster) {
		if m := c.leader; m.n%2 == 0 {
			stop := repeat(3, func(int) { must(m.c.Put(m.ctx, "/unrelated", "v")) })
			defer stop()
		}
		body(c)
	}
}

// moveLeaderDuring moves leadership while n goroutines call f repeatedly.
func (c *cluster) moveLeaderDuring(n int, f func(i int)) {
	stop := repeat(n, f)
	defer stop()
	time.Sleep(10 * time.Millisecond)
	c.moveLeader()
}

// maintenance reuses the member's connection; the client's own Status and HashKV dial for each call.
func (m *member) maintenance() clientv3.Maintenance {
	remote := clientv3.RetryMaintenanceClient(m.c, m.c.ActiveConnection())
	return clientv3.NewMaintenanceFromMaintenanceClient(remote, m.c)
}
