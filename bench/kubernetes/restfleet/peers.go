package main

import (
	"context"
	"crypto/tls"
	"log"
	"net"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const versionKey = "config/base/version"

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
	// These calls cost more than the steady state, so few clients make them together.
	starting <- true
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
	<-starting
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
