// A service that loads, follows and confirms its configuration, and registers itself.
//
//	kvstore put config/shop/greeting hello
//	go run examples/go/main.go shop-1 127.0.0.1:8080
//
// KVSTORE_ENDPOINTS lists the members' URLs, and KVSTORE_TOKEN is an optional token.
// The service chooses a member at random, unless KVSTORE_ENDPOINT_ORDER is "listed".
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	mathrand "math/rand"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

type Config struct {
	Greeting string `json:"greeting"`
}

type registration struct {
	Address string `json:"address"`
}

type report struct {
	Revision int64  `json:"revision"`
	Rollout  string `json:"rollout"`
	Error    string `json:"error"`
	Reload   string `json:"reload"`
}

const (
	timeout  = 5 * time.Second
	pollWait = 30 * time.Second
	ttl      = 30 * time.Second // Of the registration and the report.
)

var (
	config    atomic.Pointer[Config]
	mutex     sync.Mutex // Guards endpoints and random.
	endpoints = []string{"http://127.0.0.1:2379"}
	random    = mathrand.New(mathrand.NewSource(time.Now().UnixNano()))
)

// apply validates a document, and puts it into effect.
func apply(document []byte) error {
	var next Config
	if err := json.Unmarshal(document, &next); err != nil {
		return err
	}
	if next.Greeting == "" {
		return errors.New("greeting must not be empty")
	}
	config.Store(&next)
	return nil
}

// shuffle spreads instances over the members, unless they must keep the listed order.
func shuffle(urls []string) {
	if os.Getenv("KVSTORE_ENDPOINT_ORDER") != "listed" {
		random.Shuffle(len(urls), func(i, j int) { urls[i], urls[j] = urls[j], urls[i] })
	}
}

// retryDelay is random, so that instances do not retry together.
func retryDelay() time.Duration {
	mutex.Lock()
	defer mutex.Unlock()
	return time.Duration(500+random.Intn(1000)) * time.Millisecond
}

// call sends one request, which is a long poll if it has an ETag.
// After a failure, the next call goes to another member.
func call(ctx context.Context, method, path, etag string, body any) (*http.Response, []byte, error) {
	var payload []byte
	if body != nil {
		payload, _ = json.Marshal(body)
	}
	mutex.Lock()
	endpoint := endpoints[0]
	mutex.Unlock()
	request, err := http.NewRequestWithContext(ctx, method, endpoint+path, bytes.NewReader(payload))
	if err != nil {
		return nil, nil, err
	}
	if token := os.Getenv("KVSTORE_TOKEN"); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{Timeout: timeout}
	if etag != "" {
		client.Timeout += pollWait
		request.Header.Set("If-None-Match", etag)
	}
	response, err := client.Do(request)
	if err == nil {
		defer response.Body.Close()
		payload, err = io.ReadAll(response.Body)
	}
	// A 409 with a revision describes an invalid configuration, which the caller reports.
	if err == nil && response.StatusCode >= 400 &&
		(response.StatusCode != http.StatusConflict || response.Header.Get("X-Kvstore-Revision") == "") {
		err = fmt.Errorf("%s: %s", response.Status, payload)
	}
	mutex.Lock()
	defer mutex.Unlock()
	if err != nil && ctx.Err() == nil && endpoint == endpoints[0] {
		shuffle(endpoints[1:])
		endpoints = append(endpoints[1:], endpoints[0])
	}
	return response, payload, err
}

// keep puts each new body immediately, repeats it three times per TTL, and deletes it when ctx ends.
// It runs independently of the polls, so that a slow or failed poll cannot delay a renewal.
func keep(ctx context.Context, path, query string, bodies <-chan any, done *sync.WaitGroup) {
	defer done.Done()
	var body any
	var due <-chan time.Time
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			continue
		case <-due:
		case next := <-bodies:
			if next == body {
				continue
			}
			body = next
		}
		due = time.After(ttl / 3)
		// A canceled PUT could still take effect after the DELETE, so let it finish.
		if _, _, err := call(context.Background(), "PUT", fmt.Sprint(path, "?ttl=", ttl, "&", query), "", body); err != nil {
			log.Print(err)
			due = time.After(retryDelay())
		}
	}
	if _, _, err := call(context.Background(), "DELETE", path+"?"+query, "", nil); err != nil {
		log.Print(err)
	}
}

// offer passes a body to keep without blocking, and replaces one that is still waiting.
func offer(bodies chan any, body any) {
	select {
	case <-bodies:
	default:
	}
	bodies <- body
}

// follow applies and reports each change until ctx ends.
func follow(ctx context.Context, name, address string) {
	session := make([]byte, 8)
	rand.Read(session)
	query := fmt.Sprintf("prefix=config/base/&prefix=config/shop/&session=%x", session)
	poll := fmt.Sprintf("/v1/config?format=json&wait=%s&instance=%s&%s", pollWait, url.QueryEscape(name), query)
	etag, rejection, status := `""`, "", report{Reload: "live"}

	registrations, reports := make(chan any, 1), make(chan any, 1)
	var done sync.WaitGroup
	done.Add(2)
	defer done.Wait()
	go keep(ctx, "/v1/services/shop/"+url.PathEscape(name), "", registrations, &done)
	go keep(ctx, "/v1/instances/"+url.PathEscape(name), query, reports, &done)

	for {
		response, body, err := call(ctx, "GET", fmt.Sprint(poll, "&revision=", status.Revision), etag, nil)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			log.Print(err)
			time.Sleep(retryDelay())
			continue
		}
		if response.StatusCode == http.StatusOK {
			etag, rejection = response.Header.Get("ETag"), ""
			if err := apply(body); err != nil {
				rejection = err.Error()
			}
		}
		status.Revision, _ = strconv.ParseInt(response.Header.Get("X-Kvstore-Revision"), 10, 64)
		status.Rollout, status.Error = response.Header.Get("X-Kvstore-Rollout"), rejection
		if response.StatusCode == http.StatusConflict {
			invalid := struct{ Message string }{response.Status}
			json.Unmarshal(body, &invalid)
			status.Error = invalid.Message
		}
		if config.Load() != nil {
			offer(registrations, registration{address})
		}
		offer(reports, status)
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: main NAME HOST:PORT")
	}
	if list := os.Getenv("KVSTORE_ENDPOINTS"); list != "" {
		endpoints = strings.Split(list, ",")
		shuffle(endpoints)
	}
	listener, err := net.Listen("tcp", os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if current := config.Load(); current != nil {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			fmt.Fprint(w, current.Greeting)
		} else {
			http.Error(w, "no configuration yet", http.StatusServiceUnavailable)
		}
	}))
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	follow(ctx, os.Args[1], listener.Addr().String())
}
