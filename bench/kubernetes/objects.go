package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	prefix      = "/registry/pods/"
	valueBytes  = 2_048
	valueCount  = 64
	pageObjects = 500
	writers     = 32
	// besideWriters is the number of writers that run during lists.
	besideWriters = 8
)

// store is the subset of etcd's Kubernetes client that the workload uses.
type store interface {
	kubernetes.Interface
	Put(ctx context.Context, key, value string, options ...clientv3.OpOption) (*clientv3.PutResponse, error)
	GetStream(ctx context.Context, key string, options ...clientv3.OpOption) (clientv3.GetStreamChan, error)
}

// objects is a set of objects of one kind, spread over namespaces. Except for canStream and
// writeBeside, each operation makes one call or one full list and verifies the response.
type objects struct {
	ctx    context.Context
	store  store
	spaces int
	values [][]byte
	// revisions holds the creation revision of each object.
	revisions []int64
}

func newObjects(ctx context.Context, store store, count, spaces int) *objects {
	random := rand.New(rand.NewSource(1))
	values := make([][]byte, valueCount)
	for i := range values {
		values[i] = make([]byte, valueBytes)
		for j := range values[i] {
			values[i][j] = byte(' ' + random.Intn('~'-' '))
		}
	}
	return &objects{ctx: ctx, store: store, spaces: spaces, values: values, revisions: make([]int64, count)}
}

func spacePrefix(space int) string { return fmt.Sprintf("%sns-%03d/", prefix, space) }

func (o *objects) key(number int) string {
	return fmt.Sprintf("%spod-%05d", spacePrefix(number%o.spaces), number)
}

func (o *objects) value(number int) []byte { return o.values[number%valueCount] }

// put writes an object if it is still at the given revision.
func (o *objects) put(number int, value []byte, revision int64) (kubernetes.PutResponse, error) {
	options := kubernetes.PutOptions{GetOnFailure: true}
	return o.store.OptimisticPut(o.ctx, o.key(number), value, revision, options)
}

func (o *objects) create(number int) error {
	response, err := o.put(number, o.value(number), 0)
	if err == nil && !response.Succeeded {
		return fmt.Errorf("%s already exists", o.key(number))
	}
	o.revisions[number] = response.Revision
	return err
}

func (o *objects) update(number int) error {
	response, err := o.put(number, o.value(number+1), o.revisions[number])
	if err == nil && !response.Succeeded {
		return fmt.Errorf("%s was updated concurrently", o.key(number))
	}
	return err
}

// updateStale tries to update from the revision at which the object was created.
func (o *objects) updateStale(number int) error {
	response, err := o.put(number, o.value(number), o.revisions[number])
	if err != nil {
		return err
	}
	if response.Succeeded || response.KV == nil || string(response.KV.Key) != o.key(number) {
		return fmt.Errorf("a stale update of %s was not rejected with the current object", o.key(number))
	}
	return nil
}

func (o *objects) get(number int) error {
	response, err := o.store.Get(o.ctx, o.key(number), kubernetes.GetOptions{})
	if err == nil && (response.KV == nil || len(response.KV.Value) != valueBytes) {
		return fmt.Errorf("%s was not found", o.key(number))
	}
	return err
}

// list reads all objects in pages, at the revision of the first page.
func (o *objects) list(int) error {
	options := kubernetes.ListOptions{Limit: pageObjects}
	listed := 0
	for {
		page, err := o.store.List(o.ctx, prefix, options)
		if err != nil {
			return err
		}
		if listed == 0 && page.Count != int64(len(o.revisions)) {
			return fmt.Errorf("counted %d objects, want %d", page.Count, len(o.revisions))
		}
		listed += len(page.Kvs)
		if len(page.Kvs) < pageObjects || listed >= len(o.revisions) {
			break
		}
		options.Continue = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		options.Revision = page.Revision
	}
	return o.complete(listed)
}

func (o *objects) complete(listed int) error {
	if listed != len(o.revisions) {
		return fmt.Errorf("listed %d objects, want %d", listed, len(o.revisions))
	}
	return nil
}

// stream reads all objects in one call.
func (o *objects) stream(int) error {
	parts, err := o.store.GetStream(o.ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	listed := 0
	for part := range parts {
		if part.Err() != nil {
			return part.Err()
		}
		listed += len(part.Kvs)
	}
	return o.complete(listed)
}

// canStream reports whether the server supports RangeStream, which etcd added in 3.7.
func (o *objects) canStream() bool { return status.Code(o.stream(0)) != codes.Unimplemented }

// writeBeside writes in the background. The returned function stops it and returns the write count.
func (o *objects) writeBeside() (stop func() int64) {
	var stopping atomic.Bool
	var written atomic.Int64
	var running sync.WaitGroup
	for first := range besideWriters {
		running.Go(func() {
			for number := first; !stopping.Load(); number += besideWriters {
				key := o.key(number % len(o.revisions))
				if _, err := o.store.Put(o.ctx, key, string(o.value(number))); err == nil {
					written.Add(1)
				}
			}
		})
	}
	return func() int64 {
		stopping.Store(true)
		running.Wait()
		return written.Load()
	}
}
