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
	"sync/atomic"
	"syscall"
	"time"
)

type Config struct {
	Greeting string `json:"greeting"`
}

type report struct {
	Revision int64  `json:"revision"`
	Rollout  string `json:"rollout"`
	Error    string `json:"error"`
	Reload   string `json:"reload"`
}

var (
	config    atomic.Pointer[Config]
	endpoints = []string{"http://127.0.0.1:2379"}
	client    = http.Client{Timeout: 5 * time.Second}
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

// call sends one request. After a failure, the next call goes to another member.
func call(ctx context.Context, method, path, etag string, body any) (*http.Response, []byte, error) {
	var payload []byte
	if body != nil {
		payload, _ = json.Marshal(body)
	}
	request, err := http.NewRequestWithContext(ctx, method, endpoints[0]+path, bytes.NewReader(payload))
	if err != nil {
		return nil, nil, err
	}
	if token := os.Getenv("KVSTORE_TOKEN"); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	if etag != "" {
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
	if err != nil && ctx.Err() == nil {
		shuffle(endpoints[1:])
		endpoints = append(endpoints[1:], endpoints[0])
	}
	return response, payload, err
}

// follow runs until ctx ends. Each poll waits 3 s at most, so the 10 s leases are renewed in time.
func follow(ctx context.Context, name, address string) {
	session := make([]byte, 8)
	rand.Read(session)
	query := fmt.Sprintf("prefix=config/base/&prefix=config/shop/&session=%x", session)
	poll := "/v1/config?format=json&wait=3s&instance=" + url.QueryEscape(name) + "&" + query
	instance := "/v1/instances/" + url.PathEscape(name) + "?" + query
	service := "/v1/services/shop/" + url.PathEscape(name)
	etag, rejection, status := `""`, "", report{Reload: "live"}

	for ctx.Err() == nil {
		response, body, err := call(ctx, "GET", fmt.Sprint(poll, "&revision=", status.Revision), etag, nil)
		if err == nil {
			if response.StatusCode == http.StatusOK {
				etag, rejection = response.Header.Get("ETag"), ""
				if err := apply(body); err != nil {
					rejection = err.Error()
				}
			}
			status.Revision, _ = strconv.ParseInt(response.Header.Get("X-Kvstore-Revision"), 10, 64)
			status.Rollout, status.Error = response.Header.Get("X-Kvstore-Rollout"), rejection
			if response.StatusCode == http.StatusConflict {
				var invalid struct{ Message string }
				err = json.Unmarshal(body, &invalid)
				status.Error = invalid.Message
			}
		}
		if err == nil && config.Load() != nil {
			// A failed registration must not prevent the report.
			if _, _, err := call(ctx, "PUT", service+"?ttl=10s", "", map[string]string{"address": address}); err != nil {
				log.Print(err)
			}
		}
		if err == nil {
			_, _, err = call(ctx, "PUT", instance, "", status)
		}
		if err != nil && ctx.Err() == nil {
			log.Print(err)
			time.Sleep(time.Duration(500+random.Intn(1000)) * time.Millisecond)
		}
	}
	for _, path := range []string{service, instance} {
		if _, _, err := call(context.Background(), "DELETE", path, "", nil); err != nil {
			log.Print(err)
		}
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
