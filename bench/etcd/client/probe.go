// A light load of locks that goes on while the benchmark kills leaders.
package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	// An etcd follower holds a request for a dead leader for seconds, so the client tries again.
	attemptTimeout = 200 * time.Millisecond
	probeWorkers   = 4
	probePace      = 10 * time.Millisecond
	// Every so many locks are kept, and must still be held at the end.
	keepEvery = 50
)

// probe says [client, time] for each lock that it gets, until stdin closes.
func probe() any {
	found, opened := newFindings(), sessions()
	var over atomic.Bool
	go func() {
		untilStdinCloses()
		over.Store(true)
	}()
	together(*clients*probeWorkers, func(worker int) {
		client := worker % *clients
		var kept []*concurrency.Mutex
		var last int64
		for attempt := 0; !over.Load(); attempt++ {
			// A new name each time: an unanswered attempt may have taken the last one.
			mutex := concurrency.NewMutex(opened[client], fmt.Sprint(prefix, worker, "-", attempt))
			err := within(attemptTimeout, mutex.Lock)
			if err == nil {
				say([]any{client, now()})
				if revision := mutex.Header().Revision; revision <= last {
					found.violated("revision %d after %d", revision, last)
				}
				last = mutex.Header().Revision
				if attempt%keepEvery == 0 {
					kept = append(kept, mutex)
				} else {
					err = within(attemptTimeout, mutex.Unlock)
				}
			}
			if err != nil {
				found.failed(err)
			}
			time.Sleep(probePace)
		}
		for _, mutex := range kept {
			if len(get(opened[client].Client(), mutex.Key()).Kvs) == 0 {
				found.violated("acknowledged and lost: %s", mutex.Key())
			}
		}
	})
	return found
}

func within(timeout time.Duration, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return call(ctx)
}

func get(client *clientv3.Client, key string, options ...clientv3.OpOption) *clientv3.GetResponse {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return must(client.Get(ctx, key, options...))
}

// keysLeft returns the first keys that this run still has.
func keysLeft(client *clientv3.Client) (keys []string) {
	for _, kv := range get(client, prefix, clientv3.WithPrefix(), clientv3.WithLimit(violationsMax)).Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}
