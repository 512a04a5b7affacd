// A fleet of clients that follow their configuration and keep a registration,
// each with its own TLS connections and loopback address.
// Each line of input gets one line of JSON with the counters. The line "start" starts the loops,
// and "mark" resets the counter "renewed".
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	requestTimeout = 5 * time.Second
	pollWait       = 30 * time.Second

	// bindAddressNoPort is Linux's IP_BIND_ADDRESS_NO_PORT. Without it, each connection reserves an
	// ephemeral port, and a large fleet leaves none for other programs.
	bindAddressNoPort = 24
)

var (
	count  = flag.Int("n", 300, "clients")
	first  = flag.Int("first", 0, "the number of the first client")
	loop   = flag.String("loop", "poll", "poll, report or clientv3")
	urls   = flag.String("urls", "", "the members, separated by commas")
	ca     = flag.String("ca", "", "the CA file")
	tokens = flag.String("tokens", "", "a file with one token for each service")
	ttl    = flag.Duration("ttl", 30*time.Second, "the TTL of registrations and reports")
	ramp   = flag.Duration("ramp", 10*time.Second, "clients start evenly over this time")

	versionField = regexp.MustCompile(`"version":(\d+)`)
	mutex        sync.Mutex // Guards the counters, the mark, and each client's member.
	starting     = make(chan bool, 32)
	started      = make(chan bool)
	counters     = map[string]int{}
	markedAt     time.Time
)

func add(name string) {
	mutex.Lock()
	defer mutex.Unlock()
	counters[name]++
}

type client struct {
	http                         http.Client
	members                      []string
	member                       int
	name, service, token, layers string
	etag, version                string
	renewedAt                    time.Time // When the last successful heartbeat was sent.
}

// call sends one request, and passes a good response to read. A failure moves the client to another member.
func (c *client) call(method, path, body string, timeout time.Duration, read func(*http.Response) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	mutex.Lock()
	member := c.member
	counters["requests"]++
	mutex.Unlock()
	request, _ := http.NewRequestWithContext(ctx, method, c.members[member]+path, strings.NewReader(body))
	request.Header.Set("Authorization", "Bearer "+c.token)
	if strings.Contains(path, "&wait=") && c.etag != "" {
		request.Header.Set("If-None-Match", c.etag)
	}
	if response, err := c.http.Do(request); err == nil {
		defer response.Body.Close()
		defer io.Copy(io.Discard, response.Body)
		if response.StatusCode < 400 && (read == nil || read(response) == nil) {
			return true
		}
	}
	mutex.Lock()
	defer mutex.Unlock()
	counters["failures"]++
	if c.member == member {
		c.member = (member + 1 + rand.Intn(len(c.members)-1)) % len(c.members)
	}
	return false
}

func (c *client) prefixes() []string { return []string{"config/base/", "config/" + c.service + "/"} }
func (c *client) key() string        { return "services/" + c.service + "/" + c.name }
func (c *client) address() string    { return `{"address":"` + c.name + `.invalid:8080"}` }

func (c *client) see(version string) {
	if version != c.version {
		c.version = version
		add("version " + version)
	}
}

func (c *client) poll(query string, timeout time.Duration) (revision string, ok bool) {
	ok = c.call("GET", "/v1/config?format=json&"+c.layers+query, "", timeout, func(response *http.Response) error {
		body, err := io.ReadAll(response.Body)
		if err == nil {
			c.etag, revision = response.Header.Get("ETag"), response.Header.Get("X-Kvstore-Revision")
			if match := versionField.FindSubmatch(body); match != nil {
				c.see(string(match[1]))
			}
		}
		return err
	})
	return
}

func (c *client) register() bool {
	path := fmt.Sprintf("/v1/services/%s/%s?ttl=%s", c.service, c.name, *ttl)
	sent := time.Now()
	return c.call("PUT", path, c.address(), requestTimeout, func(*http.Response) error {
		mutex.Lock()
		defer mutex.Unlock()
		if c.renewedAt.IsZero() {
			counters["registered"]++
		}
		if !c.renewedAt.After(markedAt) && sent.After(markedAt) {
			counters["renewed"]++
		}
		c.renewedAt = sent
		return nil
	})
}

func (c *client) report(revision string) bool {
	path := fmt.Sprintf("/v1/instances/%s?%s&session=%s&ttl=%s", c.name, c.layers, c.name, *ttl)
	return c.call("PUT", path, `{"reload":"live","revision":`+revision+`}`, requestTimeout, nil)
}

// repeat runs a step at an interval, after each wakeup, and soon after each failure.
func repeat(interval time.Duration, wakeups <-chan bool, step func() bool) {
	for {
		due := time.After(interval)
		if !step() {
			due = time.After(retryPause())
		}
		select {
		case <-due:
		case <-wakeups:
		}
	}
}

func retryPause() time.Duration { return time.Duration(500+rand.Intn(1000)) * time.Millisecond }

func retry(step func() bool) {
	for !step() {
		time.Sleep(retryPause())
	}
}

// load runs the first reads, and waits for the client's time to start its loops.
// Few clients connect together, so that a slow machine only prolongs the start.
func load(steps ...func() bool) {
	starting <- true
	for _, step := range steps {
		retry(step)
	}
	<-starting
	add("loaded")
	<-started
	time.Sleep(time.Duration(rand.Int63n(int64(*ramp))))
}

// reporter polls under its name, and reports each revision immediately.
func (c *client) reporter() {
	var revision atomic.Value
	revision.Store("0")
	changes := make(chan bool, 1)
	poll := func() bool {
		query := fmt.Sprintf("&wait=%s&instance=%s&session=%s&revision=%s", pollWait, c.name, c.name, revision.Load())
		next, ok := c.poll(query, pollWait+requestTimeout)
		if ok && revision.Swap(next) != next && len(changes) == 0 {
			changes <- true
		}
		return ok
	}
	c.etag = `""`
	load(poll)
	<-changes
	go repeat(*ttl/3, nil, c.register)
	go repeat(*ttl/3, changes, func() bool { return c.report(revision.Load().(string)) })
	repeat(0, nil, poll)
}

func (c *client) poller() {
	poll := func() bool {
		_, ok := c.poll(fmt.Sprint("&wait=", pollWait), pollWait+requestTimeout)
		return ok
	}
	c.etag = `""`
	load(poll)
	go repeat(*ttl/3, nil, c.register)
	repeat(0, nil, poll)
}

func contents(path string) []byte {
	data, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	return data
}

func shareEphemeralPorts(_, _ string, socket syscall.RawConn) (err error) {
	controlErr := socket.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, bindAddressNoPort, 1)
	})
	return errors.Join(controlErr, err)
}

func main() {
	flag.Parse()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(contents(*ca))
	// Some systems prefer P-384, whose handshakes cost four to six times as much.
	config := &tls.Config{RootCAs: roots, CurvePreferences: []tls.CurveID{tls.CurveP256}}
	members, secrets := strings.Split(*urls, ","), strings.Fields(string(contents(*tokens)))
	for i := *first; i < *first+*count; i++ {
		service := fmt.Sprint("s", i%len(secrets))
		c := &client{members: members, member: rand.Intn(len(members)), name: fmt.Sprint("i", i), service: service,
			token: secrets[i%len(secrets)], layers: "prefix=config/base/&prefix=config/" + service + "/"}
		dialer := net.Dialer{Timeout: 30 * time.Second, Control: shareEphemeralPorts,
			LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 77, byte(i/250), byte(1+i%250))}}
		c.http.Transport = &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: config.Clone(),
			MaxIdleConnsPerHost: 4, ForceAttemptHTTP2: true, TLSHandshakeTimeout: 2 * requestTimeout, IdleConnTimeout: 90 * time.Second}
		switch *loop {
		case "poll":
			go c.poller()
		case "report":
			go c.reporter()
		case "clientv3":
			go c.clientv3(&dialer, config.Clone())
		default:
			log.Fatalf("unknown loop %q", *loop)
		}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		mutex.Lock()
		switch lines.Text() {
		case "start":
			close(started)
		case "mark":
			markedAt, counters["renewed"] = time.Now(), 0
		}
		json.NewEncoder(os.Stdout).Encode(counters)
		mutex.Unlock()
	}
}
