package main

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// phase is the result of repeating one kind of call.
type phase struct {
	Name   string `json:"name"`
	Calls  int    `json:"calls"`
	Errors int    `json:"errors"`
	// FirstError is the error of the first failed call.
	FirstError string `json:"first_error"`
	ElapsedUs  int64  `json:"elapsed_us"`
	P50Us      int64  `json:"p50_us"`
	P99Us      int64  `json:"p99_us"`
	// EventsLateUs is the time from the last response to the last watch event.
	EventsLateUs int64 `json:"events_late_us"`
	// WatchFaults counts missing, duplicate, out-of-order and incomplete events, and closed watches.
	WatchFaults int64 `json:"watch_faults"`
	// Writes counts the concurrent writes during the phase.
	Writes int64 `json:"writes"`
}

// measure distributes calls 0 to count-1 over the workers, each of which makes one call at a time.
func measure(name string, count, workers int, call func(number int) error) phase {
	took := make([]time.Duration, count)
	failures := make([]error, count)
	var next atomic.Int64
	var running sync.WaitGroup
	start := time.Now()
	for range workers {
		running.Go(func() {
			for number := int(next.Add(1)) - 1; number < count; number = int(next.Add(1)) - 1 {
				began := time.Now()
				failures[number] = call(number)
				took[number] = time.Since(began)
			}
		})
	}
	running.Wait()
	result := phase{Name: name, Calls: count, ElapsedUs: time.Since(start).Microseconds()}
	for _, err := range failures {
		if err != nil {
			if result.Errors == 0 {
				result.FirstError = err.Error()
			}
			result.Errors++
		}
	}
	slices.Sort(took)
	result.P50Us = took[count/2].Microseconds()
	result.P99Us = took[count*99/100].Microseconds()
	return result
}
