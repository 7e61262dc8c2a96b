// A fleet of clientv3 clients behind one slow link, for fleet.ts. All list the same keys at once, and
// then watch large values. It prints its durations as JSON, or its failures and exits with 1.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

const eventBytes = 250 << 10

var (
	endpoint   = flag.String("endpoint", "", "the member's host and port")
	clients    = flag.Int("clients", 0, "number of clients")
	keys       = flag.Int("keys", 0, "keys in the list")
	valueBytes = flag.Int("valueBytes", 0, "size of each value in the list")
	events     = flag.Int("events", 0, "events for each watcher")
	linkMib    = flag.Int("linkMib", 0, "MiB per second that all clients receive together")
)

// The link carries what the connections read, first come, first served.
var link struct {
	sync.Mutex
	freeAt time.Time
}

type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 32<<10)])
	link.Lock()
	if now := time.Now(); link.freeAt.Before(now) {
		link.freeAt = now
	}
	link.freeAt = link.freeAt.Add(time.Duration(n) * time.Second / time.Duration(*linkMib<<20))
	arrival := link.freeAt
	link.Unlock()
	time.Sleep(time.Until(arrival))
	return n, err
}

// With loopback's segment and buffer sizes, the kernel would take a whole list off the member.
func dialSlowly(ctx context.Context, _ string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			check(syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 32<<10))
			check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460))
		})
	}}
	conn, err := dialer.DialContext(ctx, "tcp", *endpoint)
	return slowConn{conn}, err
}

type client struct {
	*clientv3.Client
	// clientv3 resumes a broken watch silently, on a new stream.
	streams atomic.Int32
	watch   clientv3.WatchChan
}

func connect(options ...grpc.DialOption) *client {
	c := &client{}
	count := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		if method == pb.Watch_Watch_FullMethodName {
			c.streams.Add(1)
		}
		return open(ctx, desc, conn, method, options...)
	}
	var err error
	c.Client, err = clientv3.New(clientv3.Config{
		Endpoints:   []string{*endpoint},
		DialOptions: append(options, grpc.WithChainStreamInterceptor(count)),
		// Despite its name, this counts attempts.
		MaxUnaryRetries: 1,
	})
	check(err)
	return c
}

func (c *client) listAndWatch(ctx context.Context, values [][]byte) error {
	list, err := c.Get(ctx, "list/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	if len(list.Kvs) != len(values) || list.Count != int64(len(values)) || list.More {
		return fmt.Errorf("%d keys and a count of %d", len(list.Kvs), list.Count)
	}
	for i, kv := range list.Kvs {
		if string(kv.Key) != listKey(i) || !bytes.Equal(kv.Value, values[i]) {
			return fmt.Errorf("pair %d is wrong", i)
		}
	}
	c.watch = c.Watch(ctx, "event", clientv3.WithRev(list.Header.Revision+1))
	return nil
}

func (c *client) receive(values [][]byte) error {
	next := 0
	for response := range c.watch {
		if err := response.Err(); err != nil {
			return err
		}
		if streams := c.streams.Load(); streams != 1 {
			return fmt.Errorf("the watch was reset, and has used %d streams", streams)
		}
		for _, event := range response.Events {
			if next == len(values) || !bytes.Equal(event.Kv.Value, values[next]) {
				return fmt.Errorf("event %d is wrong", next)
			}
			next++
		}
		if next == len(values) {
			return nil
		}
	}
	return errors.New("the watch has closed")
}

// Runs work for all clients at once and returns the seconds that it took, or exits if any fails.
func together(name string, fleet []*client, work func(*client) error) float64 {
	began := time.Now()
	results := make(chan error)
	for _, c := range fleet {
		go func() { results <- work(c) }()
	}
	failures := map[string]int{}
	for range fleet {
		if err := <-results; err != nil {
			failures[err.Error()]++
		}
	}
	for text, count := range failures {
		fmt.Printf("%d of %d clients failed to %s: %s\n", count, len(fleet), name, text)
	}
	if len(failures) > 0 {
		os.Exit(1)
	}
	return time.Since(began).Seconds()
}

func listKey(i int) string { return fmt.Sprintf("list/%06d", i) }

func randomValues(count, size int) [][]byte {
	random := rand.New(rand.NewSource(1))
	values := make([][]byte, count)
	for i := range values {
		values[i] = make([]byte, size)
		random.Read(values[i])
	}
	return values
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Minute)
	defer cancel()
	listed, watched := randomValues(*keys, *valueBytes), randomValues(*events, eventBytes)
	writer := connect()
	var puts []clientv3.Op
	for i, value := range listed {
		puts = append(puts, clientv3.OpPut(listKey(i), string(value)))
		if len(puts) == 128 || len(puts)*len(value) >= 512<<10 || i == len(listed)-1 {
			_, err := writer.Txn(ctx).Then(puts...).Commit()
			check(err)
			puts = nil
		}
	}
	fleet := make([]*client, *clients)
	for i := range fleet {
		fleet[i] = connect(grpc.WithContextDialer(dialSlowly))
	}
	together("connect", fleet, func(c *client) error {
		_, err := c.Get(ctx, "event")
		return err
	})
	lists := together("list", fleet, func(c *client) error { return c.listAndWatch(ctx, listed) })
	go func() {
		for _, value := range watched {
			_, err := writer.Put(ctx, "event", string(value))
			check(err)
		}
	}()
	watches := together("watch", fleet, func(c *client) error { return c.receive(watched) })
	fmt.Printf("{\"listSeconds\":%f,\"watchSeconds\":%f}\n", lists, watches)
}
