// Command peers loads one three-node system through its usual Go client, and prints one JSON object of figures.
//
// Each caller stays on one node. The etcd, ZooKeeper and NATS clients multiplex, so they get one connection per node;
// net/http gets one per caller. Any failed call, or a read that returns a wrong value, is counted in "errors".
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const callers, keys = 64, 1000

var (
	kind    = flag.String("client", "", "etcd, rest, zookeeper or nats")
	seconds = flag.Duration("time", 2*time.Second, "duration of each rate")
	prepare = flag.Bool("prepare", false, "wait for the system and create the keys first")
	value   = bytes.Repeat([]byte("v"), 256)
	ctx     = context.Background()
	failed  atomic.Int64
)

func retry(call func() error) {
	for end := time.Now().Add(90 * time.Second); ; time.Sleep(300 * time.Millisecond) {
		if err := call(); err == nil {
			return
		} else if time.Now().After(end) {
			log.Fatal(err)
		}
	}
}

func once(call func(string) error) bool {
	err := call(fmt.Sprint("key", rand.N(keys)))
	if err != nil && failed.Add(1) == 1 {
		log.Print(err)
	}
	return err == nil
}

// rate counts the calls that succeed in the measured time, after a quarter of a second to open connections.
func rate(nodes []calls, name string) float64 {
	var wg sync.WaitGroup
	var done atomic.Int64
	var stop atomic.Bool
	for i := range callers {
		wg.Go(func() {
			for !stop.Load() {
				if once(nodes[i%len(nodes)][name]) {
					done.Add(1)
				}
			}
		})
	}
	time.Sleep(250 * time.Millisecond)
	start, before := time.Now(), done.Load()
	time.Sleep(*seconds)
	result := float64(done.Load()-before) / time.Since(start).Seconds()
	stop.Store(true)
	wg.Wait()
	return result
}

func main() {
	flag.Parse()
	time.AfterFunc(150*time.Second, func() { log.Fatal("timed out") })
	connect := map[string]func(string) (calls, error){"etcd": etcd, "rest": rest, "zookeeper": zookeeper, "nats": jetStream}[*kind]
	nodes := make([]calls, flag.NArg())
	for i := range nodes {
		retry(func() (err error) { nodes[i], err = connect(flag.Arg(i)); return })
	}
	var wg sync.WaitGroup
	for i := 0; *prepare && i < callers; i++ {
		wg.Go(func() {
			for k := i; k < keys; k += callers {
				retry(func() error { return nodes[i%len(nodes)]["create"](fmt.Sprint("key", k)) })
			}
		})
	}
	wg.Wait()

	figures := map[string]float64{}
	for _, name := range []string{"put", "get", "get_strong"} {
		if nodes[0][name] != nil {
			figures[name] = rate(nodes, name)
		}
	}
	var times []float64 // One caller visits the nodes in turn, so a third of its writes go to the leader.
	for start := time.Now(); time.Since(start) < *seconds/2 || len(times) < 30; {
		call := time.Now()
		once(nodes[len(times)%len(nodes)]["put"])
		times = append(times, time.Since(call).Seconds()*1000)
	}
	slices.Sort(times)
	figures["p50"], figures["p99"], figures["errors"] = times[len(times)/2], times[len(times)*99/100], float64(failed.Load())
	json.NewEncoder(os.Stdout).Encode(figures)
}
