// Package suite has short parallel tests, each with an etcd of its own. bench/kit-suite.ts runs it.
package suite

import (
	"flag"
	"fmt"
	"net/url"
	"os/exec"
	"testing"
	"time"

	"etcd-node.invalid/etcdtest"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

var (
	side    = flag.String("side", "kit", "kit, embed or process")
	program = flag.String("etcd", "etcd", "the program of the side process")
	count   = flag.Int("tests", 200, "the number of tests")
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start gives etcd the quickest settings that a test can use: no syncs, and an immediate election.
func start(t *testing.T, test int) string {
	if *side == "kit" {
		return etcdtest.StartStore(t, etcdtest.Options{}).ClientURLs[0]
	}
	// Each test has a loopback address of its own, so the ports can be fixed.
	host := fmt.Sprintf("127.1.%d.%d", test/250, test%250+1)
	client, peer := url.URL{Scheme: "http", Host: host + ":23790"}, url.URL{Scheme: "http", Host: host + ":23800"}
	if *side == "process" {
		etcd := exec.Command(*program, "--data-dir="+t.TempDir(), "--unsafe-no-fsync", "--log-level=fatal",
			"--heartbeat-interval=10", "--election-timeout=50", "--initial-cluster=default="+peer.String(),
			"--listen-client-urls="+client.String(), "--advertise-client-urls="+client.String(),
			"--listen-peer-urls="+peer.String(), "--initial-advertise-peer-urls="+peer.String())
		check(t, etcd.Start())
		t.Cleanup(func() { _ = etcd.Process.Kill(); _ = etcd.Wait() })
		return client.String()
	}
	config := embed.NewConfig()
	config.Dir, config.UnsafeNoFsync = t.TempDir(), true
	config.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	config.TickMs, config.ElectionMs = 10, 50
	config.ListenClientUrls, config.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	config.ListenPeerUrls, config.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	config.InitialCluster = config.InitialClusterFromName(config.Name)
	etcd, err := embed.StartEtcd(config)
	check(t, err)
	t.Cleanup(etcd.Close)
	<-etcd.Server.ReadyNotify()
	return client.String()
}

func TestSuite(t *testing.T) {
	// With gRPC's default, a client that comes before its process would wait for a second.
	retries := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff: backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 1, MaxDelay: 5 * time.Millisecond}, MinConnectTimeout: time.Minute,
	})
	for test := range *count {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			t.Parallel()
			client, err := clientv3.New(clientv3.Config{
				Endpoints: []string{start(t, test)}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{retries},
			})
			check(t, err)
			defer client.Close()
			events := client.Watch(t.Context(), "key", clientv3.WithRev(2))
			for i := range 10 {
				_, err := client.Put(t.Context(), "key", fmt.Sprint(i))
				check(t, err)
			}
			for seen := 0; seen < 10; {
				response := <-events
				check(t, response.Err())
				seen += len(response.Events)
			}
			response, err := client.Get(t.Context(), "key")
			check(t, err)
			if value := string(response.Kvs[0].Value); value != "9" {
				t.Fatalf("got %s, want 9", value)
			}
		})
	}
}
