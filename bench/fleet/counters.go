package main

import "sync"

// tally counts the events of all instances.
type tally struct {
	sync.Mutex
	values   map[string]int
	markedAt float64
}

var counters = tally{values: map[string]int{}}

func (t *tally) add(event string, count int) {
	t.Lock()
	defer t.Unlock()
	t.values[event] += count
}

func record(event string) { counters.add(event, 1) }

func (t *tally) mark() {
	t.Lock()
	defer t.Unlock()
	t.markedAt, t.values["renewed"], t.values["lag ms"] = now(), 0, 0
}

// recordRenewal counts an instance's first renewal that was sent after the mark.
func (t *tally) recordRenewal(previousSent, sent float64) {
	t.Lock()
	defer t.Unlock()
	if previousSent <= t.markedAt && t.markedAt < sent {
		t.values["renewed"]++
	}
}

func (t *tally) encode() []byte {
	t.Lock()
	defer t.Unlock()
	return encode(t.values)
}

// measureLag records how late timers fire. A generator that lags causes timeouts of its own.
func measureLag() {
	const interval = 0.25
	for {
		due := now() + interval
		sleep(interval)
		counters.Lock()
		counters.values["lag ms"] = max(counters.values["lag ms"], int(1000*(now()-due)))
		counters.Unlock()
	}
}
