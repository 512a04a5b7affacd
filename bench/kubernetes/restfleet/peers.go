package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const versionKey = "config/base/version"

// consul follows each layer with a blocking query, and holds a key with a session.
func (c *client) consul() {
	var queries []func() bool
	for _, prefix := range c.prefixes() {
		index := "0"
		read := func(response *http.Response) error {
			body, err := io.ReadAll(response.Body)
			if err != nil {
				return err
			}
			index = response.Header.Get("X-Consul-Index")
			// Decoding every key would take CPU time from the servers.
			if at := bytes.Index(body, []byte(`"Key":"`+versionKey)); at >= 0 {
				var pair struct{ Value []byte }
				err = json.NewDecoder(io.MultiReader(strings.NewReader("{"), bytes.NewReader(body[at:]))).Decode(&pair)
				c.see(string(pair.Value))
			}
			return err
		}
		queries = append(queries, func() bool {
			path := fmt.Sprintf("/v1/kv/%s?recurse&wait=%s&index=%s", prefix, pollWait, index)
			return c.call("GET", path, "", pollWait+2*requestTimeout, read)
		})
	}
	load(queries...)
	for _, query := range queries {
		go repeat(0, nil, query)
	}
	var session struct{ ID string }
	put := func(path, body string, read func(*http.Response) error) func() bool {
		return func() bool { return c.call("PUT", path, body, requestTimeout, read) }
	}
	retry(put("/v1/session/create", fmt.Sprintf(`{"TTL":"%s","Behavior":"delete","Checks":[],"NodeChecks":[]}`, *ttl), into(&session)))
	retry(put("/v1/kv/"+c.key()+"?acquire="+session.ID, c.address(), nil))
	add("registered")
	time.Sleep(*ttl / 3)
	repeat(*ttl/3, nil, put("/v1/session/renew/"+session.ID, "", nil))
}

func (c *client) RequireTransportSecurity() bool { return true }

func (c *client) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"token": c.token}, nil
}

// rpc turns a gRPC call into a step.
func rpc(call func(context.Context) error) func() bool {
	return func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		if call(ctx) != nil {
			add("failures")
			return false
		}
		return true
	}
}

// clientv3 watches each layer, and holds a key with a lease.
func (c *client) clientv3(dialer *net.Dialer, config *tls.Config) {
	var etcd *clientv3.Client
	dial := func(ctx context.Context, to string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", to) }
	steps := []func() bool{func() bool {
		var err error
		etcd, err = clientv3.New(clientv3.Config{Endpoints: c.members[c.member : c.member+1], TLS: config, Logger: zap.NewNop(),
			DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithPerRPCCredentials(c)}})
		if err != nil {
			log.Fatal(err)
		}
		return true
	}}
	for _, prefix := range c.prefixes() {
		steps = append(steps, rpc(func(ctx context.Context) error {
			_, err := etcd.Get(ctx, prefix, clientv3.WithPrefix())
			return err
		}))
	}
	load(steps...)
	for _, prefix := range c.prefixes() {
		go c.follow(etcd.Watch(context.Background(), prefix, clientv3.WithPrefix()))
	}
	var lease clientv3.LeaseID
	retry(rpc(func(ctx context.Context) error {
		granted, err := etcd.Grant(ctx, int64(ttl.Seconds()))
		if err == nil {
			lease = granted.ID
			_, err = etcd.Put(ctx, c.key(), c.address(), clientv3.WithLease(lease))
		}
		return err
	}))
	add("registered")
	renewals, err := etcd.KeepAlive(context.Background(), lease)
	if err != nil {
		log.Fatal(err)
	}
	for range renewals {
		add("requests")
	}
}

func (c *client) follow(changes clientv3.WatchChan) {
	for change := range changes {
		for _, event := range change.Events {
			if string(event.Kv.Key) == versionKey {
				c.see(string(event.Kv.Value))
			}
		}
	}
	add("failures")
}
