package main

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net/http"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// A node's calls, by name: create, put, get (the client's default), and get_strong where the default may be stale.
type calls map[string]func(key string) error

func same(got []byte, err error) error {
	if err == nil && !bytes.Equal(got, value) {
		return errors.New("wrong value")
	}
	return err
}

func etcd(address string) (calls, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
	put := func(key string) error { _, err := c.Put(ctx, key, string(value)); return err }
	return calls{"create": put, "put": put, "get": func(key string) error {
		res, err := c.Get(ctx, key)
		if err != nil || len(res.Kvs) == 0 {
			return same(nil, err)
		}
		return same(res.Kvs[0].Value, nil)
	}}, err
}

func rest(address string) (calls, error) {
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}
	do := func(method, key string, body io.Reader) ([]byte, error) {
		req, _ := http.NewRequest(method, "http://"+address+"/v1/kv/"+key, body)
		res, err := c.Do(req)
		if err != nil {
			return nil, err
		}
		defer res.Body.Close()
		if res.StatusCode > 201 {
			return nil, errors.New(res.Status)
		}
		return io.ReadAll(res.Body)
	}
	put := func(key string) error { _, err := do("PUT", key, bytes.NewReader(value)); return err }
	return calls{"create": put, "put": put, "get": func(key string) error { return same(do("GET", key, nil)) }}, nil
}

func zookeeper(address string) (calls, error) {
	c, _, err := zk.Connect([]string{address}, 30*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)))
	if err != nil {
		return nil, err
	}
	if _, _, err = c.Exists("/"); err != nil {
		c.Close()
	}
	get := func(key string) error { got, _, err := c.Get("/" + key); return same(got, err) }
	return calls{
		"create": func(key string) error {
			if _, err := c.Create("/"+key, value, 0, zk.WorldACL(zk.PermAll)); err != zk.ErrNodeExists {
				return err
			}
			return nil
		},
		"put": func(key string) error { _, err := c.Set("/"+key, value, -1); return err },
		"get": get,
		"get_strong": func(key string) error {
			if _, err := c.Sync("/" + key); err != nil {
				return err
			}
			return get(key)
		}}, err
}

// jetStream has two buckets of the same keys. "direct" has the defaults, so any replica serves reads. In "leader",
// direct reads are off, so the stream's leader serves them.
func jetStream(address string) (calls, error) {
	c, err := nats.Connect("nats://" + address)
	if err != nil {
		return nil, err
	}
	js, _ := jetstream.New(c)
	open := func(name string) (jetstream.KeyValue, error) {
		if kv, err := js.KeyValue(ctx, name); !errors.Is(err, jetstream.ErrBucketNotFound) {
			return kv, err
		}
		if _, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name, Replicas: 3, Storage: jetstream.FileStorage}); err != nil {
			return nil, err
		}
		return js.KeyValue(ctx, name)
	}
	direct, err := open("direct")
	if err != nil {
		c.Close()
		return nil, err
	}
	if _, err = open("leader"); err != nil {
		return nil, err
	}
	stream, err := js.Stream(ctx, "KV_leader")
	if err != nil {
		return nil, err
	}
	if config := stream.CachedInfo().Config; config.AllowDirect {
		config.AllowDirect = false
		if _, err = js.UpdateStream(ctx, config); err != nil {
			return nil, err
		}
	}
	leader, err := open("leader")
	put := func(kv jetstream.KeyValue, key string) error { _, err := kv.Put(ctx, key, value); return err }
	get := func(kv jetstream.KeyValue, key string) error {
		entry, err := kv.Get(ctx, key)
		if err != nil {
			return err
		}
		return same(entry.Value(), nil)
	}
	return calls{
		"create":     func(key string) error { return errors.Join(put(direct, key), put(leader, key)) },
		"put":        func(key string) error { return put(direct, key) },
		"get":        func(key string) error { return get(direct, key) },
		"get_strong": func(key string) error { return get(leader, key) }}, err
}
