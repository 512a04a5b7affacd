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

	ready, lost, late, expired, failed atomic.Int64
)

type program struct {
	number int
	// The latest value of the watched key.
	heard atomic.Value

	mutex sync.Mutex
	// When the lease was granted, or a renewal was last sent.
	sentAt time.Time
	// The longest time without a renewal: for this lease, and for any.
	gap, longestGap time.Duration
	// Whether a node reported that the lease has expired.
	hasExpired bool
	// Whether a renewal was sent for this lease. The client allows the first one only 6 s.
	hasSent bool
}

// noteRenewal records that a renewal is sent now, and returns the lease's longest gap.
func (p *program) noteRenewal() time.Duration {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.gap = max(p.gap, time.Since(p.sentAt))
	p.longestGap = max(p.longestGap, p.gap)
	p.sentAt, p.hasSent = time.Now(), true
	return p.gap
}

type timedStream struct {
	grpc.ClientStream
	program *program
}

func (s timedStream) SendMsg(message any) error {
	s.program.noteRenewal()
	return s.ClientStream.SendMsg(message)
}

func (s timedStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	if response, ok := message.(interface{ GetTTL() int64 }); ok && err == nil && response.GetTTL() <= 0 {
		s.program.mutex.Lock()
		defer s.program.mutex.Unlock()
		s.program.hasExpired = true
	}
	return err
}

func (p *program) timeRenewals(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err == nil && strings.HasSuffix(method, "/LeaseKeepAlive") {
		stream = timedStream{stream, p}
	}
	return stream, err
}

// connect returns a client that keeps one connection, and moves to the next node when it breaks.
func (p *program) connect() (*clientv3.Client, error) {
	urls := strings.Split(*endpoints, ",")
	first := p.number % len(urls)
	address := net.IPv4(127, 1, byte(p.number/250), byte(1+p.number%250))
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: address}}
	return clientv3.New(clientv3.Config{
		Endpoints:   append(urls[first:], urls[:first]...),
		DialTimeout: timeout,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
				return dialer.DialContext(ctx, "tcp", to)
			}),
			grpc.WithDisableServiceConfig(),
			grpc.WithReadBufferSize(bufferBytes),
			grpc.WithWriteBufferSize(bufferBytes),
			grpc.WithChainStreamInterceptor(p.timeRenewals),
		},
	})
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
	p.mutex.Lock()
	p.sentAt, p.gap, p.hasExpired, p.hasSent = time.Now(), 0, false, false
	p.mutex.Unlock()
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
	p.mutex.Lock()
	hasSent := p.hasSent
	p.mutex.Unlock()
	isLate := p.noteRenewal() >= time.Duration(*ttl)*time.Second || !hasSent
	p.mutex.Lock()
	defer p.mutex.Unlock()
	lost.Add(1)
	if isLate {
		late.Add(1)
	} else if p.hasExpired {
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
		bell, heard, longestGap := lines.Text(), 0, time.Duration(0)
		for number := range programs {
			p := &programs[number]
			if p.heard.Load() == bell {
				heard++
			}
			p.mutex.Lock()
			longestGap = max(longestGap, p.longestGap)
			p.mutex.Unlock()
		}
		state := map[string]any{
			"ready": ready.Load(), "heard": heard, "lost": lost.Load(), "late": late.Load(),
			"expired": expired.Load(), "failed": failed.Load(),
			"longest_gap_seconds": longestGap.Seconds(),
		}
		if err := json.NewEncoder(os.Stdout).Encode(state); err != nil {
			os.Exit(1)
		}
	}
}
