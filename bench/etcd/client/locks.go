// Lock and unlock in a closed loop, by either of etcd's two recipes.
package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/etcdserver/api/v3lock/v3lockpb"
)

const (
	warmUp     = 500 * time.Millisecond
	retryAfter = 10 * time.Millisecond
	// A contended lock is kept this long, so that a second holder would be noticed.
	contendedHold = 200 * time.Microsecond
)

// A recipe waits for a lock. It returns a revision that grows from holder to holder, and how to unlock.
type recipe func(context.Context, *concurrency.Session, string) (int64, func() error, error)

func byMutex(ctx context.Context, session *concurrency.Session, name string) (int64, func() error, error) {
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return 0, nil, err
	}
	return mutex.Header().Revision, func() error { return mutex.Unlock(ctx) }, nil
}

func byService(ctx context.Context, session *concurrency.Session, name string) (int64, func() error, error) {
	service := v3lockpb.NewLockClient(session.Client().ActiveConnection())
	held, err := service.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())})
	if err != nil {
		return 0, nil, err
	}
	return held.Header.Revision, func() error {
		_, err := service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		return err
	}, nil
}

// Contenders are the clients of a closed loop. finish closes them, and returns the locks that are left.
type contenders struct {
	lock   func(ctx context.Context, client int, name string) (int64, func() error, error)
	finish func() []string
}

func withEtcd(lock recipe) contenders {
	opened := sessions()
	return contenders{
		lock: func(ctx context.Context, i int, name string) (int64, func() error, error) {
			return lock(ctx, opened[i], name)
		},
		finish: func() []string {
			defer together(*clients, func(i int) { must(0, opened[i].Close()) })
			return keysLeft(opened[0].Client())
		},
	}
}

// A guard notices two holders of one lock, and revisions that do not grow.
type guard struct {
	holders  atomic.Int32
	revision atomic.Int64
}

func (g *guard) hold(name string, revision int64, keep time.Duration, found *Findings) {
	if g.holders.Add(1) > 1 {
		found.violated("%s had two holders", name)
	}
	if before := g.revision.Swap(revision); revision <= before {
		found.violated("%s: revision %d after %d", name, revision, before)
	}
	time.Sleep(keep)
	g.holders.Add(-1)
}

// closedLoop measures from the end of a warm-up until stdin closes.
func closedLoop(all contenders) any {
	found, guards := newFindings(), make([]guard, *names)
	latencies := make([][]float64, *clients)
	var keep time.Duration
	if *names < *clients {
		keep = contendedHold
	}
	var measuring, over atomic.Bool
	var seconds float64
	// One deadline for the whole run: a timer for each call would only cost the client CPU time.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		time.Sleep(warmUp)
		began := now()
		measuring.Store(true)
		mark()
		untilStdinCloses()
		measuring.Store(false)
		seconds = now() - began
		mark()
		over.Store(true)
		time.AfterFunc(callTimeout, cancel)
	}()
	together(*clients, func(i int) {
		name := fmt.Sprint(prefix, i%*names)
		for !over.Load() {
			began := time.Now()
			revision, unlock, err := all.lock(ctx, i, name)
			if err == nil {
				guards[i%*names].hold(name, revision, keep, found)
				err = unlock()
			}
			if err != nil {
				found.failed(err)
				time.Sleep(retryAfter)
			} else if measuring.Load() {
				latencies[i] = append(latencies[i], time.Since(began).Seconds())
			}
		}
	})
	for _, key := range all.finish() {
		found.violated("%s is left after its unlock", key)
	}
	return struct {
		*Findings
		Seconds   float64   `json:"seconds"`
		Latencies []float64 `json:"latencies"`
	}{found, seconds, append([]float64{}, slices.Concat(latencies...)...)}
}
