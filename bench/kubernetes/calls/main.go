// Command calls repeats one small call with etcd's Go client, and prints their number and duration as JSON.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

const (
	prefix        = "config/app/"
	callers       = 50
	keysPerCaller = 20
	watchers      = 20
)

var (
	kind        = flag.String("call", "", "get, put, txn or watch")
	duration    = flag.Duration("time", time.Second, "how long to repeat the call")
	hasDeadline = flag.Bool("deadline", false, "give each call a deadline")
	hasTrace    = flag.Bool("trace", false, "give each call its own traceparent header")
	token       = flag.String("token", "", "send this token with each call")
	value       = strings.Repeat("v", 256)
)

// A call reads or writes one key, which no other caller uses. It may update the key's last known revision.
type call func(ctx context.Context, key string, revision *int64) error

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: flag.Args(), DialTimeout: 10 * time.Second})
	check(err)
	return client
}

func callContext() (context.Context, context.CancelFunc) {
	ctx := context.Background()
	if *token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", *token)
	}
	if *hasTrace {
		trace := fmt.Sprintf("00-%016x%016x-%016x-00", rand.Uint64(), rand.Uint64(), rand.Uint64())
		ctx = metadata.AppendToOutgoingContext(ctx, "traceparent", trace)
	}
	if *hasDeadline {
		return context.WithTimeout(ctx, 5*time.Second)
	}
	return ctx, func() {}
}

// repeat makes each caller cycle through its keys until the time is up, at least once, and returns the number of calls.
func repeat(one call) int64 {
	var count atomic.Int64
	var group sync.WaitGroup
	end := time.Now().Add(*duration)
	for caller := range callers {
		group.Go(func() {
			var revisions [keysPerCaller]int64
			for n := 0; n < keysPerCaller || time.Now().Before(end); n++ {
				ctx, cancel := callContext()
				check(one(ctx, fmt.Sprintf("%s%d-%d", prefix, caller, n%keysPerCaller), &revisions[n%keysPerCaller]))
				cancel()
				count.Add(1)
			}
		})
	}
	group.Wait()
	return count.Load()
}

func calls(client *clientv3.Client) map[string]call {
	put := func(ctx context.Context, key string, _ *int64) error {
		_, err := client.Put(ctx, key, value)
		return err
	}
	get := func(ctx context.Context, key string, _ *int64) error {
		response, err := client.Get(ctx, key)
		if err == nil && (len(response.Kvs) != 1 || string(response.Kvs[0].Value) != value) {
			return errors.New("wrong value of " + key)
		}
		return err
	}
	// Kubernetes' update. Each key's first one fails, and learns the revision.
	txn := func(ctx context.Context, key string, revision *int64) error {
		isUnchanged := clientv3.Compare(clientv3.ModRevision(key), "=", *revision)
		response, err := client.Txn(ctx).If(isUnchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		switch {
		case err != nil:
			return err
		case response.Succeeded:
			*revision = response.Header.Revision
		default:
			*revision = response.Responses[0].GetResponseRange().Kvs[0].ModRevision
		}
		return nil
	}
	return map[string]call{"put": put, "get": get, "txn": txn, "watch": put}
}

// watch starts the watchers, each with its own connection, and returns their count of events.
func watch() *atomic.Int64 {
	var events atomic.Int64
	for range watchers {
		responses := connect().Watch(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		<-responses
		go func() {
			for response := range responses {
				check(response.Err())
				events.Add(int64(len(response.Events)))
			}
		}()
	}
	return &events
}

func main() {
	flag.Parse()
	time.AfterFunc(*duration+time.Minute, func() { log.Fatal("timed out") })
	one := calls(connect())[*kind]
	var events *atomic.Int64
	if *kind == "watch" {
		events = watch()
	}
	start := time.Now()
	count := repeat(one)
	if events != nil {
		for count *= watchers; events.Load() < count; {
			time.Sleep(time.Millisecond)
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"count": count, "seconds": time.Since(start).Seconds()}))
}
