package main

import (
	"math"
	"sync"
	"time"
)

// All times and durations are in seconds, as in the client.
var (
	began = time.Now()
	never = math.Inf(1)
)

const waitSecondsMax = 24 * 3600

func now() float64 { return time.Since(began).Seconds() }

func duration(seconds float64) time.Duration {
	return time.Duration(min(seconds, waitSecondsMax) * float64(time.Second))
}

func moment(at float64) time.Time { return began.Add(duration(at)) }

func sleep(seconds float64) { time.Sleep(duration(seconds)) }

// signal is an auto-resetting event for one waiter.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) set() {
	select {
	case s <- struct{}{}:
	default:
	}
}

func (s signal) clear() {
	select {
	case <-s:
	default:
	}
}

// loop runs an instance's goroutines one at a time, like an event loop. Each holds the lock except
// while it waits, so their state needs no other protection.
type loop struct{ lock sync.Mutex }

func (l *loop) spawn(work func()) {
	go func() {
		l.lock.Lock()
		defer l.lock.Unlock()
		work()
	}()
}

func (l *loop) await(blocking func()) {
	l.lock.Unlock()
	defer l.lock.Lock()
	blocking()
}

func (l *loop) sleep(seconds float64) { l.await(func() { sleep(seconds) }) }

func (l *loop) wait(event signal, seconds float64) {
	timer := time.NewTimer(duration(seconds))
	defer timer.Stop()
	l.await(func() {
		select {
		case <-event:
		case <-timer.C:
		}
	})
}
