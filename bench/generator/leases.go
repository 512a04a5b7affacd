package main

import (
	"bytes"
	"fmt"
	"time"
)

var (
	renewed       = []byte(fmt.Sprintf(`"TTL":"%d"`, leaseTTL))
	alreadyExists = []byte("already exists")
)

// closedLoop sends the next call on a connection as soon as the previous one completes.
type closedLoop struct {
	calls   *callers
	request func(number int) []byte
	// right reports whether a response has the expected content.
	right    func(got response) bool
	next     int
	most     int // Total number of calls; 0 means unlimited.
	finished int
	wrong    int // Responses with status 200 but unexpected content.
	firstBad string
	latency  histogram
	outcome
}

func (c *closedLoop) completed(call call, got response, at time.Duration) {
	c.finished++
	switch {
	case c.right(got):
		c.Done++
		c.latency.add(at - call.sentAt)
		return
	case got.status == 200:
		c.wrong++
	default:
		c.Rejected++
	}
	if c.firstBad == "" {
		c.firstBad = fmt.Sprintf("status %d: %s", got.status, got.body)
	}
}

func (c *closedLoop) lost(call) {
	c.finished++
	c.Broken++
}

// run continues until the deadline, or until the last call has completed.
func (c *closedLoop) run(loop *loop, until time.Duration) error {
	for now() < until && (c.most == 0 || c.finished < c.most) {
		for len(c.calls.free) > 0 && (c.most == 0 || c.next < c.most) {
			c.Sent++
			c.calls.send(c.next, c.request(c.next))
			c.next++
		}
		if err := loop.poll(until - now()); err != nil {
			return err
		}
		if c.calls.failed != nil {
			return c.calls.failed
		}
	}
	c.InFlight = c.Sent - c.finished
	c.Due = c.Sent
	return nil
}

// grantAll grants the leases, unless a previous round already did.
func grantAll(loop *loop, load options) error {
	grant := &closedLoop{request: grantRequest(load.address), most: load.leases}
	grant.right = func(got response) bool {
		return got.status == 200 || bytes.Contains(got.body, alreadyExists)
	}
	calls, err := newCallers(loop, load.address, load.connections, grant)
	if err != nil {
		return err
	}
	grant.calls = calls
	if err := grant.run(loop, now()+createTime); err != nil {
		return err
	}
	if grant.Done < load.leases {
		return fmt.Errorf("%d of %d leases were granted; first error: %q",
			grant.Done, load.leases, grant.firstBad)
	}
	for _, one := range calls.free {
		loop.close(one.fd)
	}
	return nil
}

// leasesResult is the output of the `leases` mode.
type leasesResult struct {
	outcome
	Leases    int     `json:"leases"`
	Wrong     int     `json:"wrong"`
	FirstBad  string  `json:"first_bad"`
	ElapsedUs int64   `json:"elapsed_us"`
	Latency   latency `json:"latency"`
	OwnCPUUs  int64   `json:"own_cpu_us"`
}

// runLeases renews leases in a closed loop.
func runLeases(loop *loop, load options) (any, error) {
	if err := grantAll(loop, load); err != nil {
		return nil, err
	}
	request := keepAliveRequest(load.address)
	renew := &closedLoop{}
	renew.request = func(number int) []byte { return request(number % load.leases) }
	renew.right = func(got response) bool {
		return got.status == 200 && bytes.Contains(got.body, renewed)
	}
	calls, err := newCallers(loop, load.address, load.connections, renew)
	if err != nil {
		return nil, err
	}
	renew.calls = calls
	cpu := announceStart()
	start := now()
	if err := renew.run(loop, start+time.Duration(load.seconds)*time.Second); err != nil {
		return nil, err
	}
	return leasesResult{
		outcome:   renew.outcome,
		Leases:    load.leases,
		Wrong:     renew.wrong,
		FirstBad:  renew.firstBad,
		ElapsedUs: (now() - start).Microseconds(),
		Latency:   renew.latency.report(),
		OwnCPUUs:  ownCPU() - cpu,
	}, nil
}
