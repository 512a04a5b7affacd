// A service that loads, follows and confirms its configuration, and registers itself.
//
//	kvstore agent &
//	kvstore put config/shop/greeting hello
//	go run examples/go/main.go shop-1 127.0.0.1:8080    # Go 1.22 or newer
//
// KVSTORE_ENDPOINTS is the agent's URL. Without KVSTORE_TOKEN, the agent uses its default token.
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"
)

type Config struct{ Greeting string }
type object = map[string]any

var config atomic.Pointer[Config]
var agent = cmp.Or(os.Getenv("KVSTORE_ENDPOINTS"), "http://127.0.0.1:8500")
var query = fmt.Sprintf("?prefix=config/base/&prefix=config/shop/&session=%x", rand.Uint64())

// apply validates a document and puts it into effect. It returns the reason if it is rejected.
func apply(document []byte) string {
	var next Config
	if err := json.Unmarshal(document, &next); err != nil {
		return err.Error()
	} else if next.Greeting == "" {
		return "greeting must not be empty"
	}
	config.Store(&next)
	return ""
}

// backoff doubles up to 8 s, with jitter, so that instances do not retry together.
func backoff(failures int) time.Duration {
	return (500*time.Millisecond + rand.N(500*time.Millisecond)) << min(failures, 3)
}

func call(method, path, etag string, body []byte) (*http.Response, []byte, error) {
	request, err := http.NewRequest(method, agent+path, bytes.NewReader(body))
	if err != nil {
		log.Fatal("KVSTORE_ENDPOINTS must be the agent's URL: ", err)
	}
	request.Header.Set("Authorization", "Bearer "+os.Getenv("KVSTORE_TOKEN"))
	if etag != "" {
		request.Header.Set("If-None-Match", etag)
	}
	response, err := (&http.Client{Timeout: 45 * time.Second}).Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	// A 409 with a revision describes an invalid configuration, which the caller reports.
	if code := response.StatusCode; code >= 400 && (code != 409 || response.Header.Get("X-Kvstore-Revision") == "") {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return response, body, err
}

// follow applies each change. Its first read is plain, because only that gets the agent's copy.
func follow(name string, reports chan<- []byte) {
	etag, poll, rejection, failures := "", "", "", 0
	for {
		response, body, err := call("GET", "/v1/config"+query+"&format=json&instance="+url.QueryEscape(name)+poll, etag, nil)
		if err != nil {
			log.Print(err)
			time.Sleep(backoff(failures))
			failures++
			continue
		}
		var invalid struct{ Message string }
		if response.StatusCode == http.StatusOK {
			etag, rejection = response.Header.Get("ETag"), apply(body)
		} else if response.StatusCode == http.StatusConflict {
			json.Unmarshal(body, &invalid)
		}
		revision := response.Header.Get("X-Kvstore-Revision")
		poll, failures = "&wait=30s&revision="+revision, 0
		report, _ := json.Marshal(object{"revision": json.Number(revision), "service": "shop", "reload": "live",
			"rollout": response.Header.Get("X-Kvstore-Rollout"), "error": cmp.Or(invalid.Message, rejection)})
		reports <- report
	}
}

// renew sends each report, and repeats it with the registration three times per TTL until ctx ends.
func renew(ctx context.Context, name, address string, reports <-chan []byte) {
	instance, service := "/v1/instances/"+url.PathEscape(name)+query, "/v1/services/shop/"+url.PathEscape(name)
	var report []byte
	var due <-chan time.Time
	for failures := 0; ; {
		select {
		case report = <-reports:
		case <-due:
		case <-ctx.Done():
			call("DELETE", instance, "", nil) // Tells a rollout that the exit is planned.
			call("DELETE", service, "", nil)
			return
		}
		var registerErr error
		if config.Load() != nil {
			_, _, registerErr = call("PUT", service+"?ttl=30s", "", []byte(address))
		}
		_, _, err := call("PUT", instance+"&ttl=30s", "", report)
		if err = errors.Join(registerErr, err); err != nil {
			log.Print(err)
			due, failures = time.After(backoff(failures)), failures+1
		} else {
			due, failures = time.After(8*time.Second+rand.N(2*time.Second)), 0
		}
	}
}

func greet(w http.ResponseWriter, _ *http.Request) {
	if current := config.Load(); current != nil {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprint(w, current.Greeting)
	} else {
		http.Error(w, "no configuration yet", http.StatusServiceUnavailable)
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: main NAME HOST:PORT")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	reports := make(chan []byte, 1)
	go func() { log.Fatal(http.ListenAndServe(os.Args[2], http.HandlerFunc(greet))) }()
	go follow(os.Args[1], reports)
	renew(ctx, os.Args[1], os.Args[2], reports)
}
