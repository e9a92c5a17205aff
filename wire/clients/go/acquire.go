package raftlock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"
)

const (
	defaultTTL = 10 * time.Second
	forever    = 100 * 365 * 24 * time.Hour
	waitMax    = time.Hour // of one acquire over HTTP
	pollMin    = time.Second
	pollMax    = 30 * time.Second
	// A key is remembered for a minute, so a later cancel would find nothing.
	cleanUpMax = time.Minute
)

// A Claim asks for one name: exclusively, unless it sets Shared or Limit.
type Claim struct {
	Name   string `json:"resourceId"`
	Shared bool   `json:"shared,omitzero"`
	Limit  int    `json:"limit,omitzero"`  // the size of a semaphore
	Weight int    `json:"weight,omitzero"` // how much of Limit to take; 1 by default
}

// A LockOption configures an acquire.
type LockOption func(*terms)

type terms struct {
	claims    []Claim
	ttl, wait time.Duration
	metadata  map[string]string
}

// WithTTL sets the lease: how long the lock outlives a holder that has crashed. The default is 10 seconds.
func WithTTL(ttl time.Duration) LockOption {
	return func(t *terms) { t.ttl = ttl.Truncate(time.Millisecond) }
}

// WithWait limits the wait, which then fails with [ErrNotAcquired]. By default only the context ends it.
func WithWait(wait time.Duration) LockOption { return func(t *terms) { t.wait = min(wait, forever) } }

// WithMetadata attaches strings that others can see.
func WithMetadata(metadata map[string]string) LockOption {
	return func(t *terms) { maps.Copy(t.metadata, metadata) }
}

// Shared asks for a read lock, which excludes only exclusive holders.
func Shared() LockOption { return func(t *terms) { t.claims[0].Shared = true } }

// Semaphore asks for weight out of limit permits.
func Semaphore(limit, weight int) LockOption {
	return func(t *terms) { t.claims[0].Limit, t.claims[0].Weight = limit, weight }
}

// WithClaims adds further names. All are granted together, or none.
func WithClaims(claims ...Claim) LockOption {
	return func(t *terms) { t.claims = append(t.claims, claims...) }
}

// checkText refuses what encoding/json would silently change, which could make two names one.
func checkText(texts ...string) error {
	for _, text := range texts {
		if !utf8.ValidString(text) {
			return invalid("%.80q is not valid UTF-8", text)
		}
	}
	return nil
}

// TryAcquire is [Client.Acquire] without waiting. It fails with [ErrNotAcquired] if the lock is held.
func (c *Client) TryAcquire(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return c.Acquire(ctx, name, append(slices.Clip(options), WithWait(0))...)
}

// Acquire waits for a lock, and renews it until it is released or lost. Locks are not reentrant.
//
// ctx governs only the wait. If it ends, the acquire is cancelled and leaves nothing behind. The
// error then matches ctx.Err(), and also [ErrOutcomeUnknown] if the cluster has yet to confirm that.
func (c *Client) Acquire(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	t := terms{claims: []Claim{{Name: name}}, ttl: defaultTTL, wait: forever, metadata: map[string]string{}}
	for _, option := range options {
		option(&t)
	}
	var err error
	for _, claim := range t.claims {
		err = errors.Join(err, checkText(claim.Name))
	}
	for key, value := range t.metadata {
		err = errors.Join(err, checkText(key, value))
	}
	if err != nil {
		return nil, err
	}
	c.pending.Add(1)
	defer c.pending.Add(-1)
	ctx, cancel := c.bind(ctx)
	defer cancel()
	for until := c.now() + max(t.wait, 0); ; {
		wait := max(until-c.now(), 0)
		lock, err := c.acquire(ctx, t, min(wait, waitMax))
		switch {
		case wait > waitMax && errors.Is(err, ErrNotAcquired):
		case !errors.Is(err, ErrLost) && kindOf(err) != "cancelled":
			return lock, err
		case c.now() > until+c.timeout:
			return nil, fmt.Errorf("%w: each grant ended before it arrived (%v)", ErrUnavailable, err)
		}
	}
}

// acquire asks under one key. [ErrLost] means that the grant ended before it could be used.
func (c *Client) acquire(ctx context.Context, t terms, wait time.Duration) (*Lock, error) {
	body := struct {
		Claims   []Claim           `json:"claims"`
		Owner    string            `json:"clientId"`
		TTL      float64           `json:"ttl"`
		Blocking bool              `json:"blocking,omitzero"`
		Timeout  float64           `json:"timeout,omitzero"`
		Metadata map[string]string `json:"metadata,omitempty"`
	}{t.claims, c.owner, t.ttl.Seconds(), wait > 0, wait.Seconds(), t.metadata}
	var granted Holder
	r := &request{
		path: "locks/acquire", body: &body, answer: &granted, key: rand.Text(),
		limit: wait + c.timeout, patience: patienceFor(min(t.ttl, c.timeout)),
	}
	if wait > 0 {
		r.poll = min(max(t.ttl/2, pollMin), pollMax)
	}
	err := c.retry(ctx, r)
	if err == nil {
		var lock *Lock
		if lock, err = c.accept(ctx, grant{t.claims[0].Name, granted.Token}, t.ttl, r.sent); err == nil {
			return lock, nil
		}
		r.inDoubt = true
	} else if !r.inDoubt || isFinal(err) {
		return nil, err
	}
	if c.withdraw(ctx, r) {
		return nil, err
	}
	return nil, r.outcome(err)
}

// accept turns a grant into a lock. A wait may have used up most of the lease, which is then renewed first.
func (c *Client) accept(ctx context.Context, g grant, ttl, sent time.Duration) (*Lock, error) {
	if g.Token <= 0 {
		return nil, fmt.Errorf("%w: the response has no token", ErrUnavailable)
	}
	if c.now()-sent > ttl/renewalsPerTTL {
		r := &request{path: "locks/renew", body: g, patience: patienceFor(min(ttl, c.timeout))}
		if err := c.retry(ctx, r); err != nil {
			return nil, err
		}
		sent = r.sent
	}
	return c.hold(ctx, g, ttl, sent)
}

// withdraw cancels an acquire in the background, and reports whether the cluster confirmed it in time.
func (c *Client) withdraw(ctx context.Context, acquire *request) bool {
	confirmed := make(chan bool, 1)
	c.cleanUp(func() {
		confirmed <- c.insist(&request{path: "locks/cancel", body: acquire.body, key: acquire.key}) == nil
	})
	wait := patienceMax
	if ctx.Err() != nil {
		wait = backoffMax // The caller wants to leave.
	}
	select {
	case ok := <-confirmed:
		return ok
	case <-time.After(wait):
		return false
	}
}

// insist repeats a cancel or a release, also through refusals that a new credential or time can end.
func (c *Client) insist(r *request) error {
	ctx, cancel := context.WithTimeout(c.running, cleanUpMax)
	defer cancel()
	for {
		err := c.retry(ctx, r)
		mayPass := errors.Is(err, ErrUnavailable) || errors.Is(err, ErrQuota) ||
			errors.Is(err, ErrUnauthenticated) && c.key.path != ""
		if !mayPass || !sleep(ctx, backoffMax) {
			return err
		}
	}
}
