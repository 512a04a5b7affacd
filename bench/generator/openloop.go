package main

import "time"

// graceTime is how long to wait for the last responses.
const graceTime = 10 * time.Second

// openTime is how long a server may take to open the connections before the first put is due.
const openTime = 200 * time.Millisecond

// outcome counts calls by their result.
type outcome struct {
	// Due counts scheduled calls.
	Due int `json:"due"`
	// Sent is the sum of Done, Rejected, Broken and InFlight.
	Sent int `json:"sent"`
	// Done counts responses with status 200.
	Done int `json:"done"`
	// Rejected counts responses with any other status.
	Rejected int `json:"rejected"`
	// Broken counts calls that lost their connection.
	Broken int `json:"broken"`
	// InFlight counts calls that were still in flight at the end.
	InFlight int `json:"in_flight"`
	// Overflowed counts calls that were never sent because the queue was full.
	Overflowed int `json:"overflowed"`
}

// openLoop sends calls on a fixed schedule, regardless of responses. Latency is measured from the
// scheduled time even if all connections were busy, so a one-second stall delays every call of
// that second, not only those in flight.
type openLoop struct {
	calls   *callers
	request func(number int) []byte
	// sending and done are optional callbacks for each call.
	sending func(number int, at time.Duration)
	done    func(number int)

	start        time.Duration
	rate         int // Calls per second.
	outstanding  int // Limit on queued and in-flight calls.
	waiting      []int
	next         int // The first call that is not due yet.
	finished     int
	lastResponse time.Duration
	latency      histogram
	late         histogram // The generator's scheduling lag.
	outcome
}

func newOpenLoop(loop *loop, load options, request func(int) []byte) (*openLoop, error) {
	o := &openLoop{request: request, rate: load.rate, outstanding: load.outstanding}
	o.Due = load.rate * load.seconds
	calls, err := newCallers(loop, load.address, load.connections, o)
	o.calls = calls
	return o, err
}

// due returns a call's scheduled time.
func (o *openLoop) due(number int) time.Duration {
	return o.start + time.Duration(number)*time.Second/time.Duration(o.rate)
}

// step sends the calls that are due and returns how long the loop may poll.
func (o *openLoop) step(at time.Duration) time.Duration {
	for ; o.next < o.Due && o.due(o.next) <= at; o.next++ {
		o.late.add(at - o.due(o.next))
		if o.admitted()-o.finished >= o.outstanding {
			o.Overflowed++
		} else {
			o.waiting = append(o.waiting, o.next)
		}
	}
	for len(o.waiting) > 0 && len(o.calls.free) > 0 && o.calls.failed == nil {
		number := o.waiting[0]
		o.waiting = o.waiting[1:]
		o.Sent++
		if o.sending != nil {
			o.sending(number, now())
		}
		o.calls.send(number, o.request(number))
	}
	if o.next < o.Due {
		return o.due(o.next) - now()
	}
	return graceTime / 100
}

// admitted returns the number of due calls that did not overflow.
func (o *openLoop) admitted() int { return o.Sent + len(o.waiting) }

// over reports whether all calls have completed or the grace time has expired.
func (o *openLoop) over(at time.Duration) bool {
	if o.next < o.Due {
		return false
	}
	return o.finished == o.admitted() || at > o.due(o.Due)+graceTime
}

// end counts the calls that got no response.
func (o *openLoop) end() {
	o.InFlight = o.Sent - o.finished
	o.Overflowed += len(o.waiting)
	o.waiting = nil
}

// elapsed returns the time from the first call to the last response, and at least the planned time.
func (o *openLoop) elapsed() time.Duration {
	planned := o.due(o.Due) - o.start
	if took := o.lastResponse - o.start; took > planned {
		return took
	}
	return planned
}

func (o *openLoop) completed(call call, got response, at time.Duration) {
	o.finished++
	if got.status != 200 {
		o.Rejected++
		return
	}
	o.Done++
	o.lastResponse = at
	o.latency.add(at - o.due(call.number))
	if o.done != nil {
		o.done(call.number)
	}
}

func (o *openLoop) lost(call) {
	o.finished++
	o.Broken++
}

// putsResult is the output of the `puts` mode.
type putsResult struct {
	outcome
	ElapsedUs int64   `json:"elapsed_us"`
	Latency   latency `json:"latency"`
	Late      latency `json:"late"`
	OwnCPUUs  int64   `json:"own_cpu_us"`
}

// runPuts puts at a fixed rate.
func runPuts(loop *loop, load options) (any, error) {
	puts, err := newOpenLoop(loop, load, putRequest(load.address))
	if err != nil {
		return nil, err
	}
	time.Sleep(openTime)
	cpu := announceStart()
	puts.start = now()
	for at := now(); !puts.over(at); at = now() {
		if err := loop.poll(puts.step(at)); err != nil {
			return nil, err
		}
		if puts.calls.failed != nil {
			return nil, puts.calls.failed
		}
	}
	puts.end()
	return putsResult{
		outcome:   puts.outcome,
		ElapsedUs: puts.elapsed().Microseconds(),
		Latency:   puts.latency.report(),
		Late:      puts.late.report(),
		OwnCPUUs:  ownCPU() - cpu,
	}, nil
}
