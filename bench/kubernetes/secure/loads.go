package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	keys          = 100
	lightBytes    = 256
	lightInterval = 10 * time.Millisecond
	lightTimeout  = 10 * time.Second
)

type operation func(context.Context, *clientv3.Client) error

// outcome has the fields of Run in ../../load.py.
type outcome struct {
	Requests   int   `json:"requests"`
	Rejected   int   `json:"rejected"`
	Broken     int   `json:"broken"`
	DurationUs int64 `json:"duration_us"`
	P50Us      int64 `json:"p50_us"`
	P99Us      int64 `json:"p99_us"`
}

// recorder collects the latencies of concurrent calls.
type recorder struct {
	mutex     sync.Mutex
	latencies []time.Duration
	failures  int
}

func (r *recorder) add(latency time.Duration, err error) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.latencies = append(r.latencies, latency)
	if err != nil {
		r.failures++
	}
}

func (r *recorder) outcome(duration time.Duration) outcome {
	count := len(r.latencies)
	result := outcome{Requests: count, Rejected: r.failures, DurationUs: duration.Microseconds()}
	if count > 0 {
		slices.Sort(r.latencies)
		result.P50Us = r.latencies[count/2].Microseconds()
		result.P99Us = r.latencies[count*99/100].Microseconds()
	}
	return result
}

// saturate repeats op from each caller. Calls that are in flight at the end are not counted.
func saturate(clients []*clientv3.Client, callers int, duration time.Duration, op operation) outcome {
	// Each call sends its deadline, as in production. The load is canceled earlier, so that a
	// server never fails a call because the run is about to end.
	ctx, cancel := context.WithTimeout(context.Background(), duration+time.Second)
	defer time.AfterFunc(duration, cancel).Stop()
	var calls recorder
	var group sync.WaitGroup
	for number := range callers {
		group.Go(func() {
			for {
				start := time.Now()
				err := op(ctx, clients[number%len(clients)])
				if ctx.Err() != nil {
					return
				}
				calls.add(time.Since(start), err)
			}
		})
	}
	group.Wait()
	return calls.outcome(duration)
}

// paced starts a put followed by a get at a fixed interval, and measures each pair from its
// scheduled time. A failure counts as the timeout, so that rejecting calls does not look fast.
func paced(client *clientv3.Client, duration time.Duration) outcome {
	write, read := put("light/", lightBytes), get("light/")
	var calls recorder
	var group sync.WaitGroup
	start := time.Now()
	for offset := time.Duration(0); offset < duration; offset += lightInterval {
		due := start.Add(offset)
		time.Sleep(time.Until(due))
		group.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), lightTimeout)
			defer cancel()
			err := write(ctx, client)
			if err == nil {
				err = read(ctx, client)
			}
			if err != nil {
				calls.add(lightTimeout, err)
			} else {
				calls.add(time.Since(due), nil)
			}
		})
	}
	group.Wait()
	return calls.outcome(duration)
}

func put(prefix string, size int) operation {
	value := strings.Repeat("v", size)
	return func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.Put(ctx, fmt.Sprint(prefix, rand.IntN(keys)), value)
		return err
	}
}

func get(prefix string) operation {
	return func(ctx context.Context, client *clientv3.Client) error {
		return read(ctx, client, 1, fmt.Sprint(prefix, rand.IntN(keys)))
	}
}

func list(prefix string, count int) operation {
	return func(ctx context.Context, client *clientv3.Client) error {
		return read(ctx, client, count, prefix, clientv3.WithPrefix())
	}
}

func read(ctx context.Context, client *clientv3.Client, count int, key string, options ...clientv3.OpOption) error {
	response, err := client.Get(ctx, key, options...)
	if err == nil && len(response.Kvs) != count {
		return fmt.Errorf("%s: expected %d keys, got %d", key, count, len(response.Kvs))
	}
	return err
}
