// Command pods stores, watches and lists pods as kube-apiserver does, and prints the rate of each phase as JSON.
//
// It needs an empty store. A failed call, a wrong response or an event that is out of order ends it.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	prefix     = "/registry/pods/"
	namespaces = 200
	workers    = 32
	writers    = 8
	pageKeys   = 500
	valueBytes = 2048
)

var (
	pods   = flag.Int("pods", 10000, "the number of pods")
	ctx    = context.Background()
	values [64][]byte
	events atomic.Int64
	phases []phase
)

type phase struct {
	Name string  `json:"name"`
	Rate float64 `json:"rate"`
}

func key(pod int) string { return fmt.Sprintf("%sns-%03d/pod-%05d", prefix, pod%namespaces, pod) }

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func require(holds bool, problem string) {
	if !holds {
		log.Fatal(problem)
	}
}

func record(name string, count int, start time.Time) {
	phases = append(phases, phase{name, float64(count) / time.Since(start).Seconds()})
}

// measure runs the steps 0 to count-1 on several goroutines, and records their rate.
func measure(name string, count, goroutines int, step func(int)) {
	var next atomic.Int64
	var group sync.WaitGroup
	start := time.Now()
	for range goroutines {
		group.Go(func() {
			for n := int(next.Add(1)) - 1; n < count; n = int(next.Add(1)) - 1 {
				step(n)
			}
		})
	}
	group.Wait()
	record(name, count, start)
}

// watch follows each namespace, and requests progress as the watch cache does for consistent reads.
func watch(client *kubernetes.Client) {
	ctx := clientv3.WithRequireLeader(ctx)
	for namespace := range namespaces {
		responses := client.Watch(ctx, fmt.Sprintf("%sns-%03d/", prefix, namespace),
			clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithProgressNotify(), clientv3.WithCreatedNotify())
		<-responses
		go follow(responses)
	}
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			must(0, client.RequestProgress(ctx))
		}
	}()
}

func follow(responses clientv3.WatchChan) {
	var last int64
	for response := range responses {
		must(0, response.Err())
		if response.IsProgressNotify() {
			require(response.Header.Revision >= last, "a progress notification is older than an event")
			last = response.Header.Revision
		}
		for _, event := range response.Events {
			require(event.Kv.ModRevision > last, "an event is out of order")
			require(!event.IsModify() || event.PrevKv != nil, "an event has no previous value")
			last = event.Kv.ModRevision
		}
		events.Add(int64(len(response.Events)))
	}
}

func waitForEvents(count int) {
	for events.Load() < int64(count) {
		time.Sleep(time.Millisecond)
	}
}

func list(client *kubernetes.Client) {
	options := kubernetes.ListOptions{Limit: pageKeys}
	for listed := 0; listed < *pods; {
		page := must(client.Kubernetes.List(ctx, prefix, options))
		require(int(page.Count) == *pods-listed && len(page.Kvs) > 0, "a page has the wrong count")
		listed += len(page.Kvs)
		if options.Revision == 0 {
			options.Revision = page.Revision
		}
		options.Continue = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

func listBesideWriters(client *kubernetes.Client) {
	var writes atomic.Int64
	var stop atomic.Bool
	var group sync.WaitGroup
	start := time.Now()
	for writer := range writers {
		group.Go(func() {
			for n := writer; !stop.Load(); n += writers {
				must(client.Put(ctx, key(n%*pods), string(values[n%len(values)])))
				writes.Add(1)
			}
		})
	}
	measure("list beside 8 writers", 10, 1, func(int) { list(client) })
	record("put beside that list", int(writes.Load()), start)
	stop.Store(true)
	group.Wait()
}

func main() {
	flag.Parse()
	time.AfterFunc(5*time.Minute, func() { log.Fatal("timed out") })
	for i := range values {
		for range valueBytes {
			values[i] = append(values[i], byte(' '+rand.N(90)))
		}
	}
	config := clientv3.Config{Endpoints: flag.Args(), DialTimeout: 10 * time.Second}
	client := must(kubernetes.New(config))
	watch(must(kubernetes.New(config)))
	put := func(pod int, revision int64) kubernetes.PutResponse {
		value := values[rand.N(len(values))]
		return must(client.Kubernetes.OptimisticPut(ctx, key(pod), value, revision, kubernetes.PutOptions{GetOnFailure: true}))
	}

	created := make([]int64, *pods)
	measure("create", *pods, workers, func(pod int) {
		response := put(pod, 0)
		require(response.Succeeded, "a creation was rejected")
		created[pod] = response.Revision
	})
	waitForEvents(*pods)
	measure("update", *pods, workers, func(pod int) {
		require(put(pod, created[pod]).Succeeded, "an update was rejected")
	})
	waitForEvents(2 * *pods)
	measure("stale update", *pods/5, workers, func(pod int) {
		response := put(pod, created[pod])
		require(!response.Succeeded && string(response.KV.Key) == key(pod), "a stale update was not rejected")
	})
	measure("get", *pods, workers, func(pod int) {
		require(must(client.Kubernetes.Get(ctx, key(pod), kubernetes.GetOptions{})).KV != nil, "a pod is missing")
	})
	measure("list", 20, 1, func(int) { list(client) })
	measure("list, 4 at a time", 20, 4, func(int) { list(client) })
	listBesideWriters(client)
	must(0, json.NewEncoder(os.Stdout).Encode(phases))
}
