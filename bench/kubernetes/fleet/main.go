// Command fleet runs thousands of programs on etcd's client. Each has its own connection and
// address, watches one key, and registers under a lease. Every line of input gets one line of JSON
// with the fleet's state. See ../../fleet_load.py, which runs it.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	timeout     = 5 * time.Second
	bufferBytes = 2048
)

var (
	endpoints = flag.String("endpoints", "", "comma-separated node `URL`s")
	name      = flag.String("name", "fleet", "the prefix of the programs' keys")
	clients   = flag.Int("clients", 1000, "number of programs")
	rate      = flag.Int("rate", 0, "programs started per second; 0 starts all at once")
	ttl       = flag.Int64("ttl", 10, "lease TTL in seconds")
	balanced  = flag.Bool("balanced", false, "connect to every node, as the client does by default")

	ready, lost, late, expired, failed atomic.Int64
)

type program struct {
	number int
	// The latest value of the watched key.
	heard  atomic.Value
	timing timing
}

// connect returns a client. Unless it is balanced, it keeps one connection, and moves to the next
// node when that breaks.
func (p *program) connect() (*clientv3.Client, error) {
	urls := strings.Split(*endpoints, ",")
	first := p.number % len(urls)
	address := net.IPv4(127, 1, byte(p.number/250), byte(1+p.number%250))
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: address}}
	config := clientv3.Config{
		Endpoints:   append(urls[first:], urls[:first]...),
		DialTimeout: timeout,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
				socket, err := dialer.DialContext(ctx, "tcp", to)
				if err != nil {
					return nil, err
				}
				return timedConn{socket, &p.timing}, nil
			}),
			grpc.WithReadBufferSize(bufferBytes),
			grpc.WithWriteBufferSize(bufferBytes),
			grpc.WithChainStreamInterceptor(p.timing.interceptStream),
		},
	}
	if !*balanced {
		config.DialOptions = append(config.DialOptions, grpc.WithDisableServiceConfig())
	}
	return clientv3.New(config)
}

func retry(attempt func() error) {
	for attempt() != nil {
		failed.Add(1)
		time.Sleep(time.Second + rand.N(time.Second))
	}
}

func (p *program) watch(client *clientv3.Client, onCreated func()) {
	for ; ; time.Sleep(time.Second) {
		for response := range client.Watch(context.Background(), "bell", clientv3.WithCreatedNotify()) {
			if response.Created {
				onCreated()
			}
			for _, event := range response.Events {
				p.heard.Store(string(event.Kv.Value))
			}
		}
	}
}

func (p *program) register(client *clientv3.Client) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	lease, err := client.Grant(ctx, *ttl)
	if err != nil {
		return nil, err
	}
	p.timing.onGrant()
	key := fmt.Sprintf("%s/%d", *name, p.number)
	if _, err = client.Put(ctx, key, "10.0.0.1:80", clientv3.WithLease(lease.ID)); err != nil {
		return nil, err
	}
	return client.KeepAlive(context.Background(), lease.ID)
}

func (p *program) run() {
	var client *clientv3.Client
	retry(func() (err error) { client, err = p.connect(); return })
	watching := make(chan struct{})
	go p.watch(client, sync.OnceFunc(func() { close(watching) }))
	<-watching
	for {
		var renewals <-chan *clientv3.LeaseKeepAliveResponse
		retry(func() (err error) { renewals, err = p.register(client); return })
		if _, isRenewed := <-renewals; isRenewed {
			ready.Add(1)
			for range renewals {
			}
			ready.Add(-1)
		}
		// The channel closes when the lease has expired, or no response has come for a TTL.
		p.countLoss()
	}
}

func (p *program) countLoss() {
	isLate, hasExpired := p.timing.onLoss(time.Duration(*ttl) * time.Second)
	lost.Add(1)
	if isLate {
		late.Add(1)
	} else if hasExpired {
		expired.Add(1)
	}
}

func main() {
	flag.Parse()
	programs := make([]program, *clients)
	for number := range programs {
		programs[number].number = number
		go func() {
			if *rate > 0 {
				time.Sleep(time.Duration(number) * time.Second / time.Duration(*rate))
			}
			programs[number].run()
		}()
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		bell, heard := lines.Text(), 0
		var longestGap, longestWait time.Duration
		for number := range programs {
			p := &programs[number]
			if p.heard.Load() == bell {
				heard++
			}
			gap, wait := p.timing.longest()
			longestGap, longestWait = max(longestGap, gap), max(longestWait, wait)
		}
		state := map[string]any{
			"ready": ready.Load(), "heard": heard, "lost": lost.Load(), "late": late.Load(),
			"expired": expired.Load(), "failed": failed.Load(),
			"longest_gap_seconds": longestGap.Seconds(), "longest_wait_seconds": longestWait.Seconds(),
		}
		if err := json.NewEncoder(os.Stdout).Encode(state); err != nil {
			os.Exit(1)
		}
	}
}
