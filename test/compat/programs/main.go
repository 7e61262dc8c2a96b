// Command programs checks assumptions that client programs make about etcd.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	wrong = "wrong"
	right = "right"

	runBudget    = 5 * time.Second // No round starts after this time.
	roundTimeout = 15 * time.Second

	// A wrong program ends at its first violation, so it gets this many times the rounds and time.
	patience = 12
)

type program struct {
	name, kind string
	limit      int
	body       func(*round)
}

type result struct {
	Name    string `json:"name"`
	Verdict string `json:"verdict"`
	Rounds  int    `json:"rounds"`
	Detail  string `json:"detail"`
}

func main() {
	all := slices.Concat(kvPrograms, watchPrograms, leasePrograms, lockPrograms, gatewayPrograms)
	out := json.NewEncoder(os.Stdout)
	switch args := os.Args[1:]; {
	case len(args) == 1 && args[0] == "list":
		for _, p := range all {
			check(out.Encode(map[string]string{"name": p.name, "kind": p.kind}))
		}
		for _, p := range clusterPrograms {
			check(out.Encode(map[string]string{"name": p.name, "kind": p.kind, "needs": "cluster"}))
		}
	case len(args) == 3 && args[0] == "run":
		res := result{Name: args[1], Verdict: "error", Detail: "unknown program"}
		for _, p := range all {
			if p.name == args[1] {
				res = run(p, args[2])
			}
		}
		for _, p := range clusterPrograms {
			if p.name == args[1] {
				res = runCluster(p, args[2])
			}
		}
		check(out.Encode(res))
	default:
		fmt.Fprintln(os.Stderr, "usage: programs list | programs run NAME ENDPOINT")
		os.Exit(2)
	}
}

func run(p program, endpoint string) result {
	if !strings.Contains(endpoint, "://") {
		endpoint = "http://" + endpoint
	}
	res := result{Name: p.name, Verdict: "pass"}
	problem := capture(func() {
		c := must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: roundTimeout}))
		defer c.Close()
		// Connect first, so that dialing takes no part in the first round's races.
		ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
		defer cancel()
		must(c.Get(ctx, "/"+p.name))
		limit, budget := p.limit, runBudget
		if p.kind == wrong {
			limit, budget = patience*limit, patience*budget
		}
		for start := time.Now(); res.Rounds < limit && time.Since(start) < budget; {
			res.Rounds++
			runRound(p, c, endpoint, res.Rounds)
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

func runRound(p program, c *clientv3.Client, endpoint string, n int) {
	// A new watcher keeps late responses of one round out of the next.
	watcher := clientv3.NewWatcher(c)
	defer watcher.Close()
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	prefix := fmt.Sprintf("/%s/%04d/", p.name, n)
	p.body(&round{ctx: ctx, c: c, watcher: watcher, endpoint: endpoint, prefix: prefix, n: n})
}
