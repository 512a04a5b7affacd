package main

import (
	"fmt"
	"math/rand/v2"
	"net"
)

// instance is one `kvstore run`.
type instance struct {
	*transport
	service      string
	feed         *feed
	reports      *reportSender
	registration *registration // Nil between two runs of the program.
	renewedAt    float64       // When the last successful renewal was sent.
}

func newInstance(number int, service, token string, hosts []string) *instance {
	// Members schedule clients by address.
	source := net.IPv4(127, 77, byte(number/250), byte(1+number%250))
	identity := reporter{
		Prefixes: [][]byte{[]byte("config/base/"), []byte("config/" + service + "/")},
		Name:     source.String(),
		Session:  fmt.Sprintf("%016x", rand.Uint64()),
		Format:   "json",
	}
	i := &instance{transport: newTransport(source, token, hosts), service: service}
	i.feed = &feed{transport: i.transport, reporter: identity, changed: newSignal()}
	i.reports = newReportSender(i, identity)
	return i
}

// name is SERVICE/INSTANCE.
func (i *instance) name() string { return i.service + "/" + i.source.String() }

// supervise runs the program, and restarts it in its turn after each change.
func (i *instance) supervise(onFirstRegistration func()) {
	i.retry(i.feed.readFirst)
	i.spawn(i.feed.follow)
	i.spawn(i.reports.run)
	for isFirst := true; ; isFirst = false {
		version, revision := i.feed.version, i.feed.revision
		i.reports.setTurn(turnDown)
		i.retry(i.register)
		if isFirst {
			onFirstRegistration()
		}
		i.sleep(client.UptimeSeconds)
		i.reports.applied(revision)
		record("runs " + version)
		for i.feed.version == version {
			i.wait(i.feed.changed, never)
		}
		i.reports.awaitTurn()
		i.registration.leave()
		i.registration = nil
	}
}

func (i *instance) retry(attempt func() failure) {
	for attempt() != none {
		i.sleep(i.jitter(client.RegisterSeconds, never))
	}
}
