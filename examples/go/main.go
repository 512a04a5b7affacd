// A service that follows and confirms its configuration, and registers itself, through `kvstore agent`.
// KVSTORE_ENDPOINTS is the agent's URL. Without KVSTORE_TOKEN, the agent uses its default token.
//
//	go run examples/go/main.go shop-1 127.0.0.1:8080    # serves config/shop/greeting; needs Go 1.27
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

type Config struct{ Greeting string }

var config atomic.Pointer[Config]
var agent = cmp.Or(os.Getenv("KVSTORE_ENDPOINTS"), "http://127.0.0.1:8500")
var timeouts = map[string]time.Duration{"GET": 45 * time.Second, "PUT": 5 * time.Second, "DELETE": 5 * time.Second}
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

// call sends a request, and logs a failure. A GET must return a revision, and its 409 is an invalid document.
func call(method, path, etag, payload string) (response *http.Response, body []byte, ok bool) {
	request, err := http.NewRequest(method, agent+path, strings.NewReader(payload))
	if err == nil {
		request.Header.Set("Authorization", "Bearer "+os.Getenv("KVSTORE_TOKEN"))
		request.Header["If-None-Match"] = strings.Fields(etag) // An empty tag sends no header.
		response, err = (&http.Client{Timeout: timeouts[method]}).Do(request)
	}
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(response.Body)
		isDocument := response.Header.Get("X-Kvstore-Revision") != "" && (response.StatusCode < 400 || response.StatusCode == 409)
		ok = err == nil && (isDocument || (method != "GET" && response.StatusCode < 400))
	}
	if !ok {
		log.Printf("%s %s: %v", method, path, cmp.Or[any](err, string(body)))
	}
	return response, body, ok
}

// follow applies each change. Its first read does not wait, so in an outage it gets the agent's copy.
func follow(name string, reports chan<- string) {
	for etag, poll, rejection, failures := "", "", "", 0; ; {
		response, body, ok := call("GET", "/v1/config"+query+"&optional=config/base/&format=json&instance="+url.QueryEscape(name)+poll, etag, "")
		var invalid struct{ Message string }
		if !ok {
			time.Sleep(backoff(failures))
			failures++
			continue
		} else if response.StatusCode == http.StatusOK {
			etag, rejection = response.Header.Get("ETag"), apply(body)
			log.Print("new configuration: ", cmp.Or(rejection, "applied"))
		} else if response.StatusCode == http.StatusConflict && json.Unmarshal(body, &invalid) == nil {
			log.Print("invalid configuration: ", invalid.Message)
		}
		revision := response.Header.Get("X-Kvstore-Revision")
		poll, failures = "&wait=30s&revision="+revision, 0
		report, _ := json.Marshal(map[string]any{"revision": json.Number(revision), "service": "shop", "reload": "live",
			"rollout": response.Header.Get("X-Kvstore-Rollout"), "error": cmp.Or(invalid.Message, rejection)})
		reports <- string(report)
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

// main sends each report, and repeats it with the registration three times per TTL until a signal arrives.
func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: main NAME HOST:PORT")
	}
	name, address, reports, stop := os.Args[1], os.Args[2], make(chan string, 1), make(chan os.Signal, 1)
	instance, service := "/v1/instances/"+url.PathEscape(name)+query, "/v1/services/shop/"+url.PathEscape(name)
	go func() { log.Fatal(http.ListenAndServe(address, http.HandlerFunc(greet))) }()
	go follow(name, reports)
	report := <-reports
	signal.Notify(stop, os.Interrupt, syscall.SIGTERM)
	for failures := 0; ; {
		delay, registered := 8*time.Second+rand.N(2*time.Second), true
		if config.Load() != nil {
			_, _, registered = call("PUT", service+"?ttl=30s", "", address)
		}
		if _, _, reported := call("PUT", instance+"&ttl=30s", "", report); registered && reported {
			failures = 0
		} else {
			delay, failures = backoff(failures), failures+1
		}
		select {
		case report = <-reports:
		case <-time.After(delay):
		case <-stop:
			call("DELETE", instance, "", "") // Tells a rollout that the exit is planned.
			call("DELETE", service, "", "")
			return
		}
	}
}
