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
	goneWithin = 10 * time.Minute
	// Without -fill, one lease in so many is granted as a trial. The margin covers a rate that falls later on.
	trialShare  = 15
	trialMargin = 3
)

func grantWithKey(client *clientv3.Client, key string, ttl int64) {
	must(0, within(callTimeout, func(ctx context.Context) error {
		lease := must(client.Grant(ctx, ttl))
		_, err := client.Put(ctx, key, "", clientv3.WithLease(lease.ID))
		return err
	}))
}

// fillSeconds returns how long to allow for granting all leases.
func fillSeconds(client *clientv3.Client) float64 {
	if *fill > 0 {
		return fill.Seconds()
	}
	// Long enough to get their keys, and short enough to be gone before the measurement.
	const trialTTL = 3 * ttlMin
	began := now()
	together(fillers, func(first int) {
		for i := first; i < *leases/trialShare; i += fillers {
			grantWithKey(client, fmt.Sprint("trial/", prefix, i), trialTTL)
		}
	})
	return max((now()-began)*trialShare*trialMargin, trialTTL) + 2*ttlMin
}

// expiry measures from when the first lease is due until all keys are gone.
// TTLs are whole seconds, so the leases fall due within the last second of the time that is allowed for granting them.
func expiry() any {
	found, client := newFindings(), connect()
	seconds := fillSeconds(client)
	end := now() + seconds
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(seconds)*time.Second+goneWithin)
	defer cancel()
	due := make([]float64, *leases)
	together(fillers, func(first int) {
		for i := first; i < *leases; i += fillers {
			sent := now()
			ttl := int64(end - sent)
			if ttl < ttlMin {
				log.Fatalf("only about %d leases were granted in %.0f s: allow more with --fill", i, seconds)
			}
			due[i] = sent + float64(ttl)
			grantWithKey(client, fmt.Sprint(prefix, i), ttl)
		}
	})
	deletions := client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	first, last := slices.Min(due), slices.Max(due)
	if now() > first {
		log.Fatal("the first lease was due before the last had its key: allow more with --fill")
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
