package main

import (
	"context"
	"slices"
)

// endpoint is a member and the pool of connections to it, like pool.py and dials.py.
type endpoint struct {
	host      string
	idle      []*connection // The most recently used one is last.
	latePaths []string      // The requests that have timed out, and whose connections still wait.
	changed   signal        // Closed when a connection is returned or a dial ends; nil without waiters.
	inUse     int
	waiters   int
	successes int

	pending        int // The dials of background loops.
	dials          context.Context
	cancelDials    context.CancelFunc
	openedAt       float64
	failures       int // Failed dials.
	failuresAtOpen int
	lastFailure    failure
}

func (e *endpoint) notify() {
	if e.changed != nil {
		close(e.changed)
		e.changed = nil
	}
}

func (e *endpoint) giveBack(c *connection, isReusable bool) {
	if isReusable {
		c.usedAt = now()
		e.idle = append(e.idle, c)
	} else {
		c.close()
	}
	e.notify()
}

func (e *endpoint) takeIdle() *connection {
	for len(e.idle) > 0 {
		c := e.idle[len(e.idle)-1]
		e.idle = e.idle[:len(e.idle)-1]
		if c.isIdle() {
			return c
		}
		c.close()
	}
	return nil
}

// closeSpare closes the connections that have been idle for long, except the newest few.
func (e *endpoint) closeSpare(kept int, idleSeconds float64) {
	for len(e.idle) > kept && now()-e.idle[0].usedAt >= idleSeconds {
		e.idle[0].close()
		e.idle = slices.Delete(e.idle, 0, 1)
	}
}

// trim ends the dials and connections that an instance no longer needs after a heartbeat.
func (t *transport) trim() {
	idleSeconds := client.SpareSeconds
	if t.slowness > 1 || now() < t.busyAt+client.LateTimeoutSeconds {
		idleSeconds = client.LateTimeoutSeconds
	}
	for position, e := range t.order {
		kept := 1
		if position > 0 {
			if kept = 0; e.pending > 0 && e.waiters == 0 && e.dials != nil {
				e.cancelDials()
				e.dials = nil
			}
		}
		e.closeSpare(kept, idleSeconds)
	}
}

// awaitLate returns a connection to the pool once the response that timed out has arrived.
func (t *transport) awaitLate(e *endpoint, c *connection, path string) {
	e.latePaths = append(e.latePaths, path)
	t.spawn(func() {
		var reply response
		var result failure
		t.await(func() { reply, result = c.receive(now() + client.LateTimeoutSeconds) })
		e.latePaths = slices.DeleteFunc(e.latePaths, func(other string) bool { return other == path })
		e.giveBack(c, result == none && reply.isKept)
	})
}

func (t *transport) connect(ctx context.Context, e *endpoint, seconds, handshakeSeconds float64) (c *connection, result failure) {
	if !client.IsCurrent {
		handshakeSeconds = 0
	}
	t.await(func() { c, result = connect(ctx, t.source, e.host, seconds, handshakeSeconds) })
	return c, result
}

func (t *transport) dial(ctx context.Context, e *endpoint, seconds, handshakeSeconds float64) (*connection, failure) {
	c, result := t.connect(ctx, e, seconds, handshakeSeconds)
	wasHurried := result == connectTimeout && seconds < client.ConnectSeconds
	if result == none {
		e.openedAt, e.failuresAtOpen = now(), e.failures
	} else if result != canceled && !wasHurried {
		e.failures++
		e.lastFailure = result
	}
	return c, result
}

// startDial opens a connection for the pool. It may outlast the request that needed it.
func (t *transport) startDial(e *endpoint) {
	if e.dials == nil {
		e.dials, e.cancelDials = context.WithCancel(context.Background())
	}
	ctx := e.dials
	e.pending++
	t.spawn(func() {
		if c, result := t.dial(ctx, e, client.ConnectSeconds, client.LateTimeoutSeconds); result == none {
			e.giveBack(c, true)
		}
		e.pending--
		e.notify()
	})
}

// take returns an idle connection or a new one. Background loops share their dials.
func (t *transport) take(from origin, e *endpoint, path string, seconds float64) (*connection, failure) {
	start, failures := now(), e.failures
	e.waiters++
	defer func() { e.waiters-- }()
	for {
		if c := e.takeIdle(); c != nil {
			return c, none
		}
		if from == background && e.failures > max(failures, e.failuresAtOpen) {
			return nil, e.lastFailure
		}
		left := min(seconds, max(e.openedAt-start, 0)+client.ConnectSeconds) - (now() - start)
		if left <= 0 {
			return nil, connectTimeout
		}
		if from == foreground {
			return t.dial(context.Background(), e, left, 0)
		}
		sharing := start + min(client.SharingSeconds, seconds/4) - now()
		mayShare := e.inUse+len(e.latePaths) > 0 && e.inUse+e.waiters <= client.SharingRequestsMax
		if client.IsCurrent && mayShare && sharing > 0 {
			left = min(left, sharing)
		} else if e.pending < max(e.inUse, 1) && !slices.Contains(e.latePaths, path) {
			t.startDial(e)
		}
		if e.changed == nil {
			e.changed = newSignal()
		}
		t.wait(e.changed, left)
	}
}
