package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
)

// failure is the outcome of a call.
type failure int

const (
	none failure = iota
	refused
	canceled
	connectTimeout
	responseTimeout
	disconnected
	tooManyRequests
	unavailable
	leaseNotFound
	rejected
)

func (f failure) isTransient() bool { return f != none && f != leaseNotFound && f != rejected }

func (f failure) isTimeout() bool { return f == connectTimeout || f == responseTimeout }

func (f failure) isBusy() bool { return f.isTimeout() || f == tooManyRequests }

func failureOf(reply response) failure {
	if reply.status == http.StatusOK {
		return none
	}
	record(fmt.Sprint("status ", reply.status))
	switch reply.status {
	case http.StatusTooManyRequests:
		return tooManyRequests
	case http.StatusServiceUnavailable, http.StatusGatewayTimeout, http.StatusRequestTimeout:
		return unavailable
	}
	if bytes.Contains(reply.body, []byte("lease not found")) {
		return leaseNotFound
	}
	return rejected
}

// origin tells the supervisor's calls from those of the client's loops, which connect differently.
type origin int

const (
	foreground origin = iota
	background
)

func isWrite(path string) bool { return path == putPath || path == txnPath }

// transport chooses members and retries calls, like base.py, order.py and tracker.py.
type transport struct {
	loop
	source   net.IP
	token    string
	order    []*endpoint // The preferred member is first. It is replaced, and never modified.
	backoff  float64     // The factor for pauses.
	slowness float64     // The factor for a background request's time at one member.
	busyAt   float64     // When an attempt last found a member busy.

	hasCheckedMembers bool
	membersAt         float64
	unchangedUntil    float64
}

func newTransport(source net.IP, token string, hosts []string) *transport {
	t := &transport{source: source, token: token, backoff: 1, slowness: 1, busyAt: -never, membersAt: now() + client.FirstMembersSeconds}
	for _, position := range rand.Perm(len(hosts)) {
		t.order = append(t.order, &endpoint{host: hosts[position]})
	}
	return t
}

func jittered(seconds float64) float64 { return seconds * (0.5 + rand.Float64()) }

// jitter returns the length of a pause before a retry, which grows while the members are busy.
func (t *transport) jitter(seconds, backoffSecondsMax float64) float64 {
	return jittered(max(seconds, min(seconds*t.backoff, backoffSecondsMax)))
}

func (t *transport) prefer(e *endpoint) {
	if t.order[0] != e {
		others := slices.DeleteFunc(slices.Clone(t.order), func(other *endpoint) bool { return other == e })
		rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
		t.order = append([]*endpoint{e}, others...)
	}
}

// call is a request that may be repeated.
type call struct {
	from     origin
	path     string
	body     []byte
	deadline float64
}

// invoke makes a call, and decodes its response into reply unless that is nil.
func (t *transport) invoke(from origin, path string, request, reply any, seconds float64) failure {
	c, order := call{from, path, encode(request), now() + seconds}, t.order
	for round := 0; ; round++ {
		data, failures := t.tryEach(c, order)
		last := failures[len(failures)-1]
		if last == none && reply != nil {
			decode(data, reply)
		}
		if !last.isTransient() {
			return last
		}
		t.backOff(failures)
		pauses := client.RoundPausesSeconds
		pause := t.jitter(pauses[min(round, len(pauses)-1)], (c.deadline-now())/4)
		mayRetry := slices.ContainsFunc(failures, func(f failure) bool { return f != refused })
		if !mayRetry || now()+pause >= c.deadline {
			return last
		}
		t.sleep(pause)
	}
}

// tryEach tries the members in turn until one decides the call, and returns each attempt's outcome.
func (t *transport) tryEach(c call, order []*endpoint) (data []byte, outcomes []failure) {
	slowness, stays := 1.0, false
	if c.from == background {
		slowness = t.slowness
	}
	for tried, e := range order {
		start, successes := now(), e.successes
		if tried > 0 && start >= c.deadline {
			break
		}
		data, result := t.attempt(c, e, (c.deadline-start)*min(slowness/float64(len(order)-tried), 1))
		outcomes = append(outcomes, result)
		if result == none {
			t.onSuccess(e, start, !stays)
		}
		if !result.isTransient() {
			return data, outcomes
		}
		if result.isBusy() {
			t.busyAt = now()
			isAlive := e.successes > successes || result == tooManyRequests
			stays = stays || isAlive && e == t.order[0] && rand.Float64() >= client.LeavingShare
		}
		isUnknown := isWrite(c.path) && (result == responseTimeout || result == disconnected || result == unavailable)
		if isUnknown && !stays {
			t.prefer(t.order[(slices.Index(t.order, e)+1)%len(t.order)])
		}
	}
	return nil, outcomes
}

// backOff lengthens the pauses and timeouts after a round in which all attempts have failed.
func (t *transport) backOff(failures []failure) {
	timeouts := 0
	for _, each := range failures {
		if each.isTimeout() {
			timeouts++
		}
	}
	hasResponse := slices.Contains(failures, tooManyRequests) || slices.Contains(failures, unavailable)
	if client.IsCurrent && timeouts > 1 && !hasResponse {
		t.slowness = min(2*t.slowness, client.BackoffMax)
	}
	if t.backoff = min(2*t.backoff, client.BackoffMax); !slices.ContainsFunc(failures, failure.isBusy) {
		t.backoff = 1
	}
}

// attempt tries one member for some seconds, or until the deadline if a background loop dials late.
func (t *transport) attempt(c call, e *endpoint, seconds float64) ([]byte, failure) {
	until := now() + seconds
	link, result := t.take(c.from, e, c.path, seconds)
	if result != none {
		return nil, result
	}
	if c.from == background {
		until = max(until, min(now()+seconds/2, c.deadline))
	}
	if now() >= until {
		e.giveBack(link, true)
		return nil, connectTimeout
	}
	var reply response
	e.inUse++
	t.await(func() { reply, result = link.exchange(c.path, c.body, t.token, until) })
	e.inUse--
	// Closing a connection cancels its write.
	mayWait := client.IsCurrent && c.from == background && !isWrite(c.path)
	if result == responseTimeout && mayWait && !slices.Contains(e.latePaths, c.path) {
		t.awaitLate(e, link, c.path)
	} else {
		e.giveBack(link, result == none && reply.isKept)
	}
	if result != none {
		return nil, result
	}
	return reply.body, failureOf(reply)
}

func (t *transport) onSuccess(e *endpoint, start float64, prefers bool) {
	if now()-start < client.PromptSeconds {
		t.slowness = max(t.slowness/2, 1)
	}
	e.successes++
	t.backoff = 1
	if prefers {
		t.prefer(e)
	}
	if now() >= max(t.membersAt, t.unchangedUntil) {
		t.membersAt = now() + jittered(client.MembersSeconds)
		t.spawn(t.checkMembers)
	}
}

func (t *transport) checkMembers() {
	t.hasCheckedMembers = false
	list := call{from: background, path: memberListPath, body: encode(object{"linearizable": true})}
	for _, e := range t.order {
		if _, result := t.attempt(list, e, client.MemberListSeconds); result == none {
			t.hasCheckedMembers = true
			return
		}
	}
}

// noteSameMembers suspends the member checks, because a response shows that nothing has changed.
func (t *transport) noteSameMembers() {
	t.unchangedUntil = 0
	if t.hasCheckedMembers {
		t.unchangedUntil = now() + client.UnchangedSeconds
	}
}
