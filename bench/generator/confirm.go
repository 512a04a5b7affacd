package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"
)

const (
	configPrefix = "config/bench/"
	confirmTime  = 30 * time.Second       // The limit for one change.
	listInterval = 100 * time.Millisecond // As for `kvstore apply --wait`.
)

// confirmResult is the output of the `confirm` mode.
type confirmResult struct {
	Instances   int     `json:"instances"`
	DeliveredUs []int64 `json:"delivered_us"`
	ConfirmedUs []int64 `json:"confirmed_us"`
}

// view holds the fields of GET /v1/config that an instance needs.
type view struct {
	Revision int64  `json:"revision"`
	Digest   string `json:"digest"`
}

// fleet simulates instances that follow the REST protocol: long poll, report, and repeat.
// Call number n is the poll of instance n; its report follows all polls; the operator's is last.
type fleet struct {
	calls     *callers
	address   string
	views     []view
	value     []byte // The current value, as it appears in a view.
	delivered int    // Instances that have the current value.
	lastAt    time.Duration
	operator  *response // The response to the operator's last call.
	queued    []func()  // Sends that wait until the loop has finished with a connection.
	failed    error
}

func (f *fleet) send(number int, method, path, body string) {
	request := fmt.Sprintf("%s %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n%s",
		method, path, f.address, len(body), body)
	f.queued = append(f.queued, func() { f.calls.send(number, []byte(request)) })
}

func (f *fleet) poll(instance int) {
	last := f.views[instance]
	f.send(instance, "GET", fmt.Sprintf(
		"/v1/config?prefix=%s&instance=bench-%d&wait=600s&revision=%d&digest=%s",
		configPrefix, instance, last.Revision, last.Digest), "")
}

func (f *fleet) completed(call call, got response, at time.Duration) {
	count := len(f.views)
	switch {
	case got.status/100 != 2:
		f.failed = fmt.Errorf("status %d: %s", got.status, got.body)
	case call.number == 2*count:
		f.operator = &response{status: got.status, body: append([]byte(nil), got.body...)}
	case call.number >= count:
		f.poll(call.number - count)
	default:
		if err := json.Unmarshal(got.body, &f.views[call.number]); err != nil {
			f.failed = err
		}
		if bytes.Contains(got.body, f.value) {
			f.delivered++
			f.lastAt = at
		}
		f.send(count+call.number, "PUT",
			fmt.Sprintf("/v1/instances/bench-%d?prefix=%s&ttl=60s", call.number, configPrefix),
			fmt.Sprintf(`{"revision":%d}`, f.views[call.number].Revision))
	}
}

func (f *fleet) lost(call) { f.failed = fmt.Errorf("a connection broke") }

// run serves the instances until a condition holds.
func (f *fleet) run(loop *loop, done func() bool) error {
	for until := now() + confirmTime; !done(); {
		for _, send := range f.queued {
			send()
		}
		f.queued = f.queued[:0]
		if err := loop.poll(time.Millisecond); err != nil {
			return err
		}
		if f.failed != nil {
			return f.failed
		}
		if now() > until {
			return fmt.Errorf("timed out; %d of %d instances have the change", f.delivered, len(f.views))
		}
	}
	return nil
}

func (f *fleet) rest(loop *loop, duration time.Duration) error {
	until := now() + duration
	return f.run(loop, func() bool { return now() >= until })
}

// operate makes one call as the operator, and returns the response body.
func (f *fleet) operate(loop *loop, method, path, body string) ([]byte, error) {
	f.operator = nil
	f.send(2*len(f.views), method, path, body)
	if err := f.run(loop, func() bool { return f.operator != nil }); err != nil {
		return nil, err
	}
	return f.operator.body, nil
}

// put writes a new value, and returns its revision.
func (f *fleet) put(loop *loop) (int64, error) {
	f.value, f.delivered = []byte(fmt.Sprintf("limit-%d", time.Now().UnixNano())), 0
	body, err := f.operate(loop, "POST", "/v3/kv/put", fmt.Sprintf(`{"key":"%s","value":"%s"}`,
		encode(configPrefix+"limit"), encode(string(f.value))))
	var put struct {
		Header struct {
			Revision int64 `json:"revision,string"`
		} `json:"header"`
	}
	if err == nil {
		err = json.Unmarshal(body, &put)
	}
	return put.Header.Revision, err
}

// confirm lists the instances until all have applied a revision.
func (f *fleet) confirm(loop *loop, revision int64) error {
	for until := now() + confirmTime; now() < until; {
		body, err := f.operate(loop, "GET", "/v1/rollouts/"+configPrefix, "")
		var listing struct {
			Instances []view `json:"instances"`
		}
		if err == nil {
			err = json.Unmarshal(body, &listing)
		}
		applied := 0
		for _, instance := range listing.Instances {
			if instance.Revision >= revision {
				applied++
			}
		}
		if err != nil || applied == len(f.views) && f.delivered == applied {
			return err
		}
		if err := f.rest(loop, listInterval); err != nil {
			return err
		}
	}
	return fmt.Errorf("revision %d was not confirmed within %s", revision, confirmTime)
}

// runConfirm starts the instances, and then makes one change per -seconds.
func runConfirm(loop *loop, load options) (any, error) {
	f := &fleet{address: load.address, views: make([]view, load.instances)}
	calls, err := newCallers(loop, load.address, load.instances+1, f)
	if err != nil {
		return nil, err
	}
	f.calls = calls
	result := confirmResult{Instances: load.instances}
	// Change 0 starts the instances, and is not measured.
	for change := 0; change <= load.seconds; change++ {
		start := now()
		revision, err := f.put(loop)
		for instance := 0; change == 0 && instance < load.instances; instance++ {
			f.poll(instance)
		}
		if err == nil {
			err = f.confirm(loop, revision)
		}
		if change > 0 {
			result.DeliveredUs = append(result.DeliveredUs, (f.lastAt - start).Microseconds())
			result.ConfirmedUs = append(result.ConfirmedUs, (now() - start).Microseconds())
		}
		if err == nil {
			err = f.rest(loop, time.Second)
		}
		if err != nil {
			return nil, err
		}
		if change == 0 {
			announceStart()
		}
	}
	return result, nil
}
