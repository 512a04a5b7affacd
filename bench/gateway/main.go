// Command gateway sends GET requests through a proxy, each with its own path and trace.
//
// It reads a plan as JSON from standard input, and opens one connection per caller. For each number
// of seconds that follows, it runs a round on those connections and prints the result as JSON, so
// no round includes the initial handshakes.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"slices"
	"sync"
	"time"
)

const sampleEvery = 100

type plan struct {
	Address  string
	Protocol string // http, https or h2
	Services int
	InFlight int                 `json:"in_flight"`
	Callers  []map[string]string // The headers of each connection.
}

type result struct {
	Requests int   `json:"requests"`
	Duration int64 `json:"duration_us"`
	P50      int64 `json:"p50_us"`
	P99      int64 `json:"p99_us"`
	Rejected int   `json:"rejected"`
	Broken   int   `json:"broken"`
}

func (p *plan) send(c caller) (int, error) {
	id, flags := rand.Int63(), 0
	if rand.Intn(sampleEvery) == 0 {
		flags = 1
	}
	path := fmt.Sprintf("/svc-%05d/hello/%d", rand.Intn(p.Services), id%1e9)
	return c.get(path, fmt.Sprintf("00-%016x%016x-%016x-%02x", id, id, id, flags))
}

// round lets the callers take turns, with InFlight of them active at a time.
func (p *plan) round(idle chan caller, duration time.Duration) result {
	var total result
	var latencies []int64
	var lock sync.Mutex
	var workers sync.WaitGroup
	start := time.Now()
	for i := 0; i < p.InFlight; i++ {
		workers.Go(func() {
			for time.Since(start) < duration {
				c := <-idle
				began := time.Now()
				status, err := p.send(c)
				elapsed := time.Since(began)
				idle <- c
				lock.Lock()
				if err != nil {
					total.Broken++
				} else {
					latencies = append(latencies, elapsed.Microseconds())
					if status != 200 {
						total.Rejected++
					}
				}
				lock.Unlock()
			}
		})
	}
	workers.Wait()
	total.Duration, total.Requests = time.Since(start).Microseconds(), len(latencies)
	if total.Requests == total.Rejected {
		log.Fatalf("no request succeeded: %+v", total)
	}
	slices.Sort(latencies)
	total.P50, total.P99 = latencies[len(latencies)/2], latencies[len(latencies)*99/100]
	return total
}

func main() {
	input := json.NewDecoder(os.Stdin)
	var p plan
	if err := input.Decode(&p); err != nil {
		log.Fatalf("invalid plan: %v", err)
	}
	idle := make(chan caller, len(p.Callers))
	for _, headers := range p.Callers {
		c := newCaller(p.Protocol, p.Address, headers)
		if status, err := p.send(c); err != nil || status != 200 {
			log.Fatalf("a caller's first request failed: status %d, error %v", status, err)
		}
		idle <- c
	}
	var seconds float64
	for input.Decode(&seconds) == nil {
		total := p.round(idle, time.Duration(seconds*float64(time.Second)))
		if err := json.NewEncoder(os.Stdout).Encode(total); err != nil {
			log.Fatal(err)
		}
	}
}
