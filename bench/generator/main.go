// Command generator produces HTTP/JSON workloads that wrk cannot: fixed-rate puts, watchers,
// leases and instance reports. It prints START when the load starts, and a RESULT line with JSON when it ends.
// See ../generator.py, which runs it.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"syscall"
)

// options holds the flags of all modes; each mode uses a subset.
type options struct {
	address     string
	rate        int
	seconds     int
	connections int
	outstanding int
	watchers    int
	watched     string
	leases      int
	instances   int
}

var modes = map[string]func(*loop, options) (any, error){
	"puts":    runPuts,
	"watch":   runWatch,
	"leases":  runLeases,
	"confirm": runConfirm,
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(arguments []string) error {
	mode, load, err := parse(arguments)
	if err != nil {
		return err
	}
	loop, err := newLoop()
	if err != nil {
		return err
	}
	got, err := mode(loop, load)
	if err != nil {
		return err
	}
	text, err := json.Marshal(got)
	if err != nil {
		return err
	}
	fmt.Printf("RESULT %s\n", text)
	return nil
}

func parse(arguments []string) (func(*loop, options) (any, error), options, error) {
	var load options
	flags := flag.NewFlagSet("generator", flag.ContinueOnError)
	flags.StringVar(&load.address, "address", "", "`host:port` of the node to load")
	flags.IntVar(&load.rate, "rate", 1_000, "puts per second (puts, watch)")
	flags.IntVar(&load.seconds, "seconds", 3, "duration of the run")
	flags.IntVar(&load.connections, "connections", 64, "number of concurrent calls")
	flags.IntVar(&load.outstanding, "outstanding", 10_000,
		"limit on in-flight and queued calls (puts, watch)")
	flags.IntVar(&load.watchers, "watchers", 1_000, "number of streams (watch)")
	flags.StringVar(&load.watched, "watched", "",
		"comma-separated `addresses` to spread the streams over, instead of -address (watch)")
	flags.IntVar(&load.leases, "leases", 10_000, "number of leases (leases)")
	flags.IntVar(&load.instances, "instances", 1_000, "number of reporting instances (confirm)")
	if len(arguments) == 0 {
		return nil, load, fmt.Errorf("missing mode; expected puts, watch, leases or confirm")
	}
	mode, known := modes[arguments[0]]
	if !known {
		return nil, load, fmt.Errorf("unknown mode %q; expected puts, watch, leases or confirm", arguments[0])
	}
	if err := flags.Parse(arguments[1:]); err != nil {
		return nil, load, err
	}
	return mode, load, load.check()
}

func (o options) check() error {
	for name, value := range map[string]int{
		"rate": o.rate, "seconds": o.seconds, "connections": o.connections,
		"outstanding": o.outstanding, "leases": o.leases, "instances": o.instances,
	} {
		if value < 1 {
			return fmt.Errorf("-%s must be at least 1", name)
		}
	}
	if o.watchers < 0 {
		return fmt.Errorf("-watchers must not be negative")
	}
	if o.rate*o.seconds > 99_999_999 {
		return fmt.Errorf("too many puts; the limit is 99,999,999")
	}
	return nil
}

// announceStart prints START and returns the CPU time used so far.
func announceStart() int64 {
	fmt.Println("START")
	return ownCPU()
}

// ownCPU returns the user and system CPU time of this process in microseconds.
func ownCPU() int64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return (usage.Utime.Nano() + usage.Stime.Nano()) / 1_000
}
