package main

import (
	"encoding/json"
	"math/rand"
	"time"
)

const (
	viewWait      = 10 * time.Second
	checkInterval = 3 * time.Second
)

type fields map[string]any

type view struct {
	Revision, Digest string
	Layers           []struct{ Items []struct{ Key, Value []byte } }
}

func (c *client) post(path string, request fields, timeout time.Duration, response any) bool {
	body, _ := json.Marshal(request)
	return c.call("POST", "/v3/"+path, string(body), timeout, into(response))
}

// supervisor sends the requests of `kvstore run --service` for a program that restarts instantly.
// It omits only the idle watch on the instance's own key, and does not back off after failures.
func (c *client) supervisor() {
	reporter := fields{"prefixes": [][]byte{[]byte(c.prefixes()[0]), []byte(c.prefixes()[1])}, "name": c.name, "session": c.name}
	latest, changes := view{Revision: "0"}, make(chan string, 16)
	poll := func() bool {
		var next view
		request := fields{"reporter": reporter, "revision": latest.Revision, "digest": latest.Digest, "wait_ms": viewWait.Milliseconds(), "hints": true}
		if !c.post("config/view", request, viewWait+requestTimeout, &next) {
			return false
		}
		if latest = next; len(next.Layers) > 0 {
			for _, item := range next.Layers[0].Items {
				if string(item.Key) == "version" {
					c.see(string(item.Value))
				}
			}
			changes <- next.Revision
		}
		return true
	}
	load(poll)
	go repeat(0, nil, poll)
	go c.takeTurns(reporter, changes)
	var lease struct{ ID string }
	retry(func() bool { return c.post("lease/grant", fields{"TTL": int(ttl.Seconds())}, *ttl/3, &lease) })
	step := func(path string, request fields) func() bool {
		return func() bool { return c.post(path, request, *ttl/5, &fields{}) }
	}
	retry(step("kv/put", fields{"key": []byte(c.key()), "value": []byte(c.address()), "lease": lease.ID}))
	add("registered")
	go repeat(checkInterval, nil, step("kv/range", fields{"key": []byte(c.key()), "count_only": true}))
	repeat(*ttl/3, nil, step("lease/keepalive", fields{"ID": lease.ID}))
}

// takeTurns renews the report, and waits for a turn before it reports each new revision.
func (c *client) takeTurns(reporter fields, changes <-chan string) {
	revision := <-changes
	report := func(turn string) string {
		var response struct{ Turn string }
		request := fields{"reporter": reporter, "revision": revision, "ttl": int(ttl.Seconds()), "reload": "restart", "program": "app", "service": c.service, "turn": turn}
		retry(func() bool { return c.post("config/report", request, *ttl/6, &response) })
		return response.Turn
	}
	for report(""); ; {
		select {
		case <-time.After(*ttl / 3):
			report("")
		case next := <-changes:
			began := time.Now()
			for sent := began; report("wanted") == "waiting"; sent = time.Now() {
				// As in kvstore/client/recipes/turns.py.
				pause := max(min(time.Since(began)/4, time.Second), 200*time.Millisecond, 10*time.Since(sent))
				time.Sleep(min(pause/2+time.Duration(rand.Int63n(int64(pause/2))), *ttl/3))
			}
			revision = next
			report("")
			add("restarted")
		}
	}
}
