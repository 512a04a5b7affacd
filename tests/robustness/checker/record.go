package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"golang.org/x/time/rate"
)

// retry repeats a call for up to 30 seconds.
func retry(call func(context.Context) error) (err error) {
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		err = call(short)
		if cancel(); err == nil {
			break
		}
	}
	return err
}

// lagTolerant restarts etcd's compaction loop, which picks a revision between the cluster's last compaction and the
// first member's local revision. It panics on the empty range if that member lags, for example in a partition.
type lagTolerant struct{ traffic.Traffic }

func (t lagTolerant) RunCompactLoop(ctx context.Context, c *client.RecordingClient, param traffic.RunCompactLoopParam) {
	defer func() {
		if cause := recover(); cause == "invalid argument to Int63n" {
			t.RunCompactLoop(ctx, c, param)
		} else if cause != nil {
			panic(cause)
		}
	}()
	t.Traffic.RunCompactLoop(ctx, c, param)
}

// record sends traffic until standard input closes, and saves the history.
func record(workload traffic.Traffic, endpoints []string) {
	ids, base, finish := identity.NewIDProvider(), time.Now(), make(chan struct{})
	set, watchers := client.NewSet(ids, base), client.NewSet(ids, base)
	check(traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, set))
	last, watched := make(chan int64, 1), make(chan error, 1)
	go func() { // One watch of all keys on each member, which must reach the last revision.
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: endpoints, MaxRevisionChan: last, ClientSet: watchers})
	}()

	var wg sync.WaitGroup
	kv, keys, objects := traffic.KeyValueMedium, traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	limiter := rate.NewLimiter(rate.Limit(kv.MaximalQPS), int(kv.MaximalQPS))
	check(traffic.SimulateKeyValueTraffic(ctx, &wg, &kv, endpoints, set, workload, traffic.RunTrafficLoopParam{
		QPSLimiter: limiter, IDs: ids, LeaseIDStorage: identity.NewLeaseIDStorage(), KeyStore: keys, Storage: objects, Finish: finish,
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(kv.MaxNonUniqueRequestConcurrency)}))
	check(traffic.SimulateWatchTraffic(ctx, &wg, &traffic.WatchDefault, endpoints, set, workload, traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finish, Logger: logger}))
	check(traffic.SimulateCompactionTraffic(ctx, &wg, &traffic.CompactionDefault, endpoints, set, lagTolerant{workload}, traffic.RunCompactLoopParam{
		Period: traffic.CompactionDefault.Period, Finish: finish}))
	stale := make([]report.ClientReport, len(endpoints))
	for i := range endpoints {
		wg.Go(func() { stale[i] = serializableReads(endpoints[i], ids, base, finish) })
	}
	io.Copy(io.Discard, os.Stdin)
	close(finish)
	wg.Wait()

	c := must(set.NewClient(endpoints))
	check(retry(func(ctx context.Context) error {
		res, err := c.Put(ctx, "last", fmt.Sprint(ids.NewRequestID()))
		if err == nil {
			last <- res.Header.Revision
		}
		return err
	}))
	select {
	case err := <-watched:
		check(err)
	case <-time.After(40 * time.Second):
		check(fmt.Errorf("a member's watch did not reach the last revision"))
	}
	save("history", slices.Concat(set.Reports(), watchers.Reports()))
	save("serializable", stale)
}
