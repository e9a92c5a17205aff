// Many leases that end together, each with one key.
package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	fillers = 256
	// Both systems raise a shorter TTL to this.
	ttlMin     = 2
	goneWithin = 2 * time.Minute
)

// expiry measures from when the first lease is due until all keys are gone.
// TTLs are whole seconds, so the leases fall due within the last second before -fill has passed.
func expiry() any {
	found, client, end := newFindings(), connect(), now()+fill.Seconds()
	ctx, cancel := context.WithTimeout(context.Background(), *fill+goneWithin)
	defer cancel()
	due := make([]float64, *leases)
	together(fillers, func(first int) {
		for i := first; i < *leases; i += fillers {
			sent := now()
			ttl := int64(end - sent)
			if ttl < ttlMin {
				log.Fatalf("only about %d leases were granted in time: increase --fill", i)
			}
			due[i] = sent + float64(ttl)
			lease := must(client.Grant(ctx, ttl))
			must(client.Put(ctx, fmt.Sprint(prefix, i), "", clientv3.WithLease(lease.ID)))
		}
	})
	deletions := client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	first, last := slices.Min(due), slices.Max(due)
	if now() > first {
		log.Fatal("the first lease was due before the last had its key: increase --fill")
	}
	time.Sleep(time.Duration((first - now()) * float64(time.Second)))
	mark()
	gone, goneAt := map[int]bool{}, 0.0
	for len(gone) < *leases {
		answer, open := <-deletions
		if !open || answer.Err() != nil {
			log.Fatalf("the watch ended after %d deletions: %v", len(gone), answer.Err())
		}
		goneAt = now()
		for _, event := range answer.Events {
			i := must(strconv.Atoi(strings.TrimPrefix(string(event.Kv.Key), prefix)))
			if goneAt < due[i] {
				found.violated("lease %d ended %.0f ms early", i, (due[i]-goneAt)*1e3)
			}
			gone[i] = true
		}
	}
	mark()
	for _, key := range keysLeft(client) {
		found.violated("%s is left after its deletion", key)
	}
	return struct {
		*Findings
		AfterFirst float64 `json:"after_first_due_s"`
		AfterLast  float64 `json:"after_last_due_s"`
	}{found, goneAt - first, goneAt - last}
}
