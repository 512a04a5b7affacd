package main

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// concurrently runs count calls on a number of workers, and returns the first error.
func concurrently(workers, count int, call func(number int) error) error {
	results := make(chan error, workers)
	for worker := range workers {
		go func() {
			var err error
			for number := worker; number < count && err == nil; number += workers {
				err = call(number)
			}
			results <- err
		}()
	}
	for range workers {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// canceledStreams renews a lease far above the limit on premature resets. KeepAliveOnce cancels
// its stream and hides a lost connection by retrying, but a write in flight would fail.
func canceledStreams(ctx context.Context, client *clientv3.Client) error {
	granted, err := client.Grant(ctx, 60)
	if err != nil {
		return err
	}
	return concurrently(50, 12_000, func(number int) (err error) {
		if number%10 == 0 {
			_, err = client.Put(ctx, "go/canceled", "value")
		} else {
			_, err = client.KeepAliveOnce(ctx, granted.ID)
		}
		return err
	})
}

// manyStreams holds thousands of watch streams. The client opens one per distinct metadata.
func manyStreams(ctx context.Context, client *clientv3.Client) error {
	watches := make([]clientv3.WatchChan, 9_000)
	if err := concurrently(50, len(watches), func(number int) error {
		own := metadata.AppendToOutgoingContext(ctx, "stream", fmt.Sprint(number))
		watches[number] = client.Watch(own, "go/streams")
		return nil
	}); err != nil {
		return err
	}
	if _, err := client.Put(ctx, "go/streams", "value"); err != nil {
		return err
	}
	for number, events := range watches {
		if response := <-events; len(response.Events) != 1 {
			return fmt.Errorf("watch %d got no event: %w", number, response.Err())
		}
	}
	return nil
}

// largeReads requests more at once than a member buffers for one connection.
func largeReads(ctx context.Context, client *clientv3.Client) error {
	if _, err := client.Put(ctx, "go/large", strings.Repeat("v", 1<<20)); err != nil {
		return err
	}
	return concurrently(300, 300, func(int) error {
		_, err := client.Get(ctx, "go/large")
		return err
	})
}

// enablingAuth checks that the watch of a client with credentials outlives enabling authentication.
func enablingAuth(ctx context.Context, admin *clientv3.Client) error {
	if _, err := admin.UserAdd(ctx, "root", "secret"); err != nil {
		return err
	}
	if _, err := admin.UserGrantRole(ctx, "root", "root"); err != nil {
		return err
	}
	config := clientv3.Config{Endpoints: admin.Endpoints(), Username: "root", Password: "secret"}
	client, err := clientv3.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	events := client.Watch(ctx, "go/auth")
	if _, err := admin.AuthEnable(ctx); err != nil {
		return err
	}
	if _, err := client.Put(ctx, "go/auth", "value"); err != nil {
		return err
	}
	response := <-events
	return expect(len(response.Events) == 1, "the watch ended: %v", response.Err())
}
