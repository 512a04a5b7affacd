// Fleet runs many instances of `kvstore run --file --service --health`, whose programs start
// instantly and accept every change. Each has its own connections and loopback address.
//
// It repeats the Python client's loops at a fraction of their CPU time. Its timeouts come from that
// client (bench/fleet_client.py), and tests/bench/test_run_fleet.py compares its requests with those
// of a real process. It omits what the benchmark does not cause, such as rollouts and manual drains.
//
// Each line of input gets one line of JSON with the counters. The line "mark" first resets the
// counters "renewed" and "lag ms".
package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
)

var (
	first       = flag.Int("first", 0, "the number of the first instance")
	count       = flag.Int("n", 1, "instances")
	urls        = flag.String("urls", "", "the members, separated by commas")
	ca          = flag.String("ca", "", "the CA file; without it, connections do not use TLS")
	tokens      = flag.String("tokens", "", "a file with one token for each service")
	rate        = flag.Float64("rate", 100, "starts per second")
	startingMax = flag.Int("starting", 0, "how many instances may be starting at a time; 0 for any number")
	settings    = flag.String("client", "", "the client's constants, as JSON")

	client    clientSettings
	tlsConfig *tls.Config
)

func contents(path string) []byte {
	data, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	return data
}

// unusedSessions makes members issue session tickets, which the Python client also gets and never uses.
type unusedSessions struct{}

func (unusedSessions) Get(string) (*tls.ClientSessionState, bool) { return nil, false }
func (unusedSessions) Put(string, *tls.ClientSessionState)        {}

func loadTLS(caFile string) *tls.Config {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(contents(caFile)) {
		log.Fatalf("%s contains no certificate", caFile)
	}
	return &tls.Config{
		RootCAs:                     roots,
		ServerName:                  "127.0.0.1",
		CurvePreferences:            []tls.CurveID{tls.CurveP256},
		ClientSessionCache:          unusedSessions{},
		DynamicRecordSizingDisabled: true,
	}
}

// start starts the instances at a steady rate. With a limit on those that are starting, a slow
// cluster only prolongs the start.
func start(secrets []string) {
	var hosts []string
	for url := range strings.SplitSeq(*urls, ",") {
		_, host, _ := strings.Cut(url, "://")
		hosts = append(hosts, host)
	}
	if *startingMax == 0 {
		*startingMax = *count
	}
	starting := make(chan struct{}, *startingMax)
	for number := *first; number < *first+*count; number++ {
		starting <- struct{}{}
		service := number % len(secrets)
		i := newInstance(number, fmt.Sprint("s", service), secrets[service], hosts)
		i.spawn(func() { i.supervise(func() { <-starting }) })
		sleep(1 / *rate)
	}
}

func main() {
	flag.Parse()
	client = parseSettings([]byte(*settings))
	if *ca != "" {
		tlsConfig = loadTLS(*ca)
	}
	secrets := []string{""}
	if *tokens != "" {
		secrets = strings.Split(string(contents(*tokens)), "\n")
	}
	go measureLag()
	go start(secrets)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "mark" {
			counters.mark()
		}
		fmt.Printf("%s\n", counters.encode())
	}
}
