package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// memory is an in-memory store that behaves correctly unless a test injects a fault.
type memory struct {
	kubernetes.Interface
	lock     sync.Mutex
	revision int64
	items    []*mvccpb.KeyValue // Sorted by key.
	isOld    bool               // RangeStream is unsupported.
	forgets  bool               // Pages omit an object.
	accepts  bool               // Stale updates succeed.
}

func (m *memory) find(key string) (int, *mvccpb.KeyValue) {
	for at, item := range m.items {
		if string(item.Key) >= key {
			if string(item.Key) == key {
				return at, item
			}
			return at, nil
		}
	}
	return len(m.items), nil
}

func (m *memory) OptimisticPut(_ context.Context, key string, value []byte, revision int64,
	_ kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	m.lock.Lock()
	defer m.lock.Unlock()
	at, item := m.find(key)
	if actual := item.GetModRevision(); actual != revision && !m.accepts {
		return kubernetes.PutResponse{KV: item, Revision: m.revision}, nil
	}
	m.revision++
	written := &mvccpb.KeyValue{Key: []byte(key), Value: value, ModRevision: m.revision}
	if item != nil {
		m.items[at] = written
	} else {
		m.items = append(m.items[:at], append([]*mvccpb.KeyValue{written}, m.items[at:]...)...)
	}
	return kubernetes.PutResponse{Succeeded: true, Revision: m.revision}, nil
}

func (m *memory) Get(_ context.Context, key string, _ kubernetes.GetOptions) (kubernetes.GetResponse, error) {
	m.lock.Lock()
	defer m.lock.Unlock()
	_, item := m.find(key)
	return kubernetes.GetResponse{KV: item, Revision: m.revision}, nil
}

func (m *memory) List(_ context.Context, start string, options kubernetes.ListOptions) (kubernetes.ListResponse, error) {
	m.lock.Lock()
	defer m.lock.Unlock()
	first, _ := m.find(max(start, options.Continue))
	end := min(first+int(options.Limit), len(m.items))
	if m.forgets && first > 0 {
		first++
	}
	return kubernetes.ListResponse{
		Kvs: m.items[first:end], Count: int64(len(m.items)), Revision: m.revision,
	}, nil
}

func (m *memory) Put(ctx context.Context, key, value string, _ ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	for revision := int64(0); ; {
		response, err := m.OptimisticPut(ctx, key, []byte(value), revision, kubernetes.PutOptions{})
		if err != nil || response.Succeeded {
			return nil, err
		}
		revision = response.KV.GetModRevision()
	}
}

func (m *memory) GetStream(context.Context, string, ...clientv3.OpOption) (clientv3.GetStreamChan, error) {
	if m.isOld {
		return nil, status.Error(codes.Unimplemented, "unknown method")
	}
	parts := make(chan clientv3.RangeStreamResponse, 2)
	defer close(parts)
	half := len(m.items) / 2
	for _, items := range [][]*mvccpb.KeyValue{m.items[:half], m.items[half:]} {
		parts <- clientv3.RangeStreamResponse{RangeResponse: &etcdserverpb.RangeResponse{Kvs: items}}
	}
	return parts, nil
}

func written(t *testing.T, store *memory, count int) *objects {
	t.Helper()
	all := newObjects(context.Background(), store, count, 7)
	if result := measure("create", count, writers, all.create); result.Errors != 0 || result.Calls != count {
		t.Fatalf("%+v", result)
	}
	return all
}

func TestEachPhaseSucceedsOnACorrectStore(t *testing.T) {
	all := written(t, &memory{}, 1_100)
	for _, result := range []phase{
		measure("update", 1_100, writers, all.update),
		measure("stale update", 1_100, writers, all.updateStale),
		measure("get", 1_100, writers, all.get),
		measure("list", 3, 2, all.list),
		measure("stream", 3, 1, all.stream),
	} {
		if result.Errors != 0 || result.P50Us > result.P99Us {
			t.Errorf("%+v", result)
		}
	}
}

func TestIncorrectResponsesAreErrors(t *testing.T) {
	store := &memory{}
	all := written(t, store, 1_100)
	if err := all.create(0); err == nil {
		t.Error("an object was created twice")
	}
	store.forgets = true
	if err := all.list(0); err == nil || !strings.Contains(err.Error(), "listed 999 objects") {
		t.Errorf("pages that lack objects: %v", err)
	}
	store.accepts = true
	if err := all.updateStale(0); err == nil {
		t.Error("a stale update was accepted")
	}
	if err := newObjects(context.Background(), &memory{}, 1, 1).get(0); err == nil {
		t.Error("the get of a missing object succeeded")
	}
}

func TestMissingRangeStreamIsDetected(t *testing.T) {
	store := &memory{}
	all := written(t, store, 10)
	if !all.canStream() {
		t.Error("it has RangeStream")
	}
	store.isOld = true
	if all.canStream() {
		t.Error("it has no RangeStream")
	}
}

func TestWritersWriteUntilTheyAreStopped(t *testing.T) {
	store := &memory{}
	all := written(t, store, 10)
	stop := all.writeBeside()
	for {
		store.lock.Lock()
		revision := store.revision
		store.lock.Unlock()
		if revision > 100 {
			break
		}
	}
	if count := stop(); count != store.revision-10 || count < 90 {
		t.Errorf("%d writes were counted, revision %d", count, store.revision)
	}
}

func TestFailuresAreCountedAndTheFirstIsKept(t *testing.T) {
	result := measure("x", 10, 3, func(number int) error {
		if number%2 == 0 {
			return nil
		}
		return errors.New(strings.Repeat("i", number))
	})
	if result.Errors != 5 || result.FirstError != "i" {
		t.Errorf("%+v", result)
	}
}

func event(revision int64, hasPrevious bool) *clientv3.Event {
	changed := &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: revision, CreateRevision: 1}}
	if hasPrevious {
		changed.PrevKv = &mvccpb.KeyValue{ModRevision: 1}
	}
	return changed
}

func TestDuplicateEventsAndMissingPreviousValuesAreFaults(t *testing.T) {
	progress := clientv3.WatchResponse{Header: &etcdserverpb.ResponseHeader{Revision: 9}}
	for name, test := range map[string]struct {
		responses []clientv3.WatchResponse
		faults    int64
	}{
		"in order":          {[]clientv3.WatchResponse{{Events: []*clientv3.Event{event(2, true), event(3, true)}}}, 0},
		"twice":             {[]clientv3.WatchResponse{{Events: []*clientv3.Event{event(2, true), event(2, true)}}}, 1},
		"no previous value": {[]clientv3.WatchResponse{{Events: []*clientv3.Event{event(2, false)}}}, 1},
		"after progress":    {[]clientv3.WatchResponse{progress, {Events: []*clientv3.Event{event(9, true)}}}, 1},
	} {
		ctx, cancel := context.WithCancel(context.Background())
		responses := make(chan clientv3.WatchResponse, 2)
		for _, response := range test.responses {
			responses <- response
		}
		close(responses)
		cancel() // Otherwise the end of the watch also counts as a fault.
		all := &watches{}
		all.follow(ctx, responses)
		if faults := all.newFaults(); faults != test.faults || all.newFaults() != 0 {
			t.Errorf("%s: %d faults", name, faults)
		}
	}
}

func TestAWatchThatEndsIsAFault(t *testing.T) {
	responses := make(chan clientv3.WatchResponse)
	close(responses)
	all := &watches{}
	all.follow(context.Background(), responses)
	if all.newFaults() != 1 {
		t.Error("no fault was reported")
	}
}

func TestEventsAreAwaited(t *testing.T) {
	all := &watches{}
	time.AfterFunc(5*time.Millisecond, func() { all.events.Add(3) })
	all.await(3)
	if events, faults := all.events.Load(), all.newFaults(); events != 3 || faults != 0 {
		t.Errorf("%d events, %d faults", events, faults)
	}
}

func TestOptionsAreChecked(t *testing.T) {
	for _, arguments := range [][]string{{}, {"-endpoints=a:1", "-objects=0"}, {"-x"}} {
		if _, err := parse(arguments); err == nil {
			t.Errorf("%v was accepted", arguments)
		}
	}
}
