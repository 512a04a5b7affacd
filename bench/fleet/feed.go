package main

import (
	"context"
	"net/http"
	"slices"
)

// feed follows an instance's configuration, like config_feed.py and config_view.py.
type feed struct {
	*transport
	reporter reporter
	revision int64
	digest   string
	version  string // The value of the key "version", which the benchmark changes.
	changed  signal

	connection *connection // The long polls' own connection, or nil.
	endpoint   *endpoint   // Its member, or that of the previous one.
	isLate     bool        // Whether that connection still waits for a response.
	hasFailed  bool        // Whether its last poll failed.
}

func (f *feed) request(waitSeconds float64) viewRequest {
	return viewRequest{f.reporter, f.revision, f.digest, int(1000 * waitSeconds)}
}

func (f *feed) accept(view viewResponse) {
	f.revision, f.digest = view.Revision, view.Digest
	for _, layer := range view.Layers {
		for _, item := range layer.Items {
			if string(item.Key) == "version" && string(item.Value) != f.version {
				f.version = string(item.Value)
				record("version " + f.version)
				f.changed.set()
			}
		}
	}
}

func (f *feed) read(from origin) failure {
	var view viewResponse
	result := f.invoke(from, viewPath, f.request(0), &view, client.TimeoutSeconds)
	if result == none {
		f.accept(view)
	}
	return result
}

func (f *feed) readFirst() failure {
	result := f.read(foreground)
	for _, prefix := range f.reporter.Prefixes {
		if result == none {
			result = f.invoke(foreground, policiesPath, object{"prefix": prefix}, nil, client.TimeoutSeconds)
		}
	}
	return result
}

func (f *feed) follow() {
	for {
		if f.poll() {
			continue
		}
		f.sleep(client.RereadSeconds)
		if f.read(background) != none {
			f.sleep(f.jitter(client.ReadPauseSeconds, never))
		}
	}
}

// poll sends one long poll, and returns whether it succeeded.
func (f *feed) poll() bool {
	if f.hasFailed {
		f.checkConnection()
	}
	if f.connection == nil && !f.dial() {
		return false
	}
	body, until := encode(f.request(client.PollWaitSeconds)), now()+client.PollWaitSeconds+client.PollSlackSeconds
	var reply response
	var result failure
	f.await(func() { reply, result = f.connection.exchange(viewPath, body, f.token, until) })
	f.isLate, f.hasFailed = result == responseTimeout, reply.status != http.StatusOK
	if !reply.isKept && !f.isLate || f.hasFailed && !client.IsCurrent {
		f.disconnect()
	}
	if reply.status == http.StatusTooManyRequests && client.IsCurrent {
		f.sleep(jittered(client.RejectedSeconds))
	}
	if f.hasFailed {
		return false
	}
	var view viewResponse
	decode(reply.body, &view)
	f.accept(view)
	return true
}

// checkConnection keeps the connection of a failed poll if its member still serves the client.
func (f *feed) checkConnection() {
	if f.connection == nil {
		return
	}
	result := none
	if f.endpoint == f.order[0] && f.isLate {
		f.await(func() { _, result = f.connection.receive(now() + client.PollSlackSeconds) })
	}
	if f.endpoint != f.order[0] || result != none {
		f.disconnect()
	}
}

func (f *feed) disconnect() {
	f.connection.close()
	f.connection = nil
}

// dial connects to the preferred member or, if that refuses, to another. The previous one is last.
func (f *feed) dial() bool {
	order := slices.Clone(f.order)
	if position := slices.Index(order, f.endpoint); position > 0 {
		order = append(slices.Delete(order, position, position+1), f.endpoint)
	}
	for _, f.endpoint = range order {
		var result failure
		f.connection, result = f.connect(context.Background(), f.endpoint, client.ConnectSeconds, client.PollWaitSeconds)
		if result != refused {
			break
		}
	}
	return f.connection != nil
}
