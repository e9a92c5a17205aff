// Package raftlock is a client of the raftlock lock service.
//
// It renews locks in the background and fails closed: a lock's context is cancelled before the
// cluster can grant the lock to anyone else, whether or not a node can be reached.
//
//	err := client.WithLock(ctx, "order:1", func(ctx context.Context, lock *raftlock.Lock) error {
//		return charge(ctx, lock.Token())
//	})
//
// A process can be paused at any point, so send the fencing token with every write.
package raftlock

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	idleConnectionsMax = 1024
	idleTimeout        = 30 * time.Second // Nodes close an idle connection after 60 s.
	closePoll          = 5 * time.Millisecond
)

// A Client is safe for concurrent use. Share one, because it batches renewals and releases.
type Client struct {
	config
	transport http.RoundTripper
	now       func() time.Duration
	turn      atomic.Uint64 // selects the endpoint in use
	probes    []probe       // by endpoint

	open    context.Context // ends when Close begins
	shut    context.CancelCauseFunc
	running context.Context // ends when Close stops waiting
	stop    context.CancelFunc
	tasks   sync.WaitGroup
	pending atomic.Int64 // what Close waits for: acquires, cancels, releases and locks in use
	wake    chan struct{}

	mu       sync.Mutex
	locks    map[*Lock]struct{} // those that are held
	wakeAt   time.Duration      // when keep next looks at them
	releases []*Lock            // the next batch
	flushing bool
}

// New returns a client that is configured by the options and the RAFTLOCK_* environment
// variables. It connects on first use.
func New(options ...Option) (*Client, error) {
	var settings config
	for _, option := range options {
		option(&settings)
	}
	if err := settings.complete(); err != nil {
		return nil, err
	}
	return start(settings, uptime, &http.Transport{
		DialContext:         (&net.Dialer{Timeout: settings.timeout}).DialContext,
		TLSClientConfig:     settings.tls,
		TLSHandshakeTimeout: settings.timeout,
		MaxIdleConnsPerHost: idleConnectionsMax,
		IdleConnTimeout:     idleTimeout,
		DisableCompression:  true,
	}), nil
}

func start(settings config, now func() time.Duration, transport http.RoundTripper) *Client {
	c := &Client{
		config: settings, transport: transport, now: now, probes: make([]probe, len(settings.endpoints)),
		wake: make(chan struct{}, 1), locks: map[*Lock]struct{}{},
	}
	c.open, c.shut = context.WithCancelCause(context.Background())
	c.running, c.stop = context.WithCancel(context.Background())
	c.tasks.Go(c.keep)
	return c
}

// Close ends all waits and watches, and cancels the contexts of all locks with [ErrClosed]. It then
// waits, for at most the client's timeout, until the locks are released and abandoned acquires are
// cancelled. What remains is left to expire, and reported as [ErrOutcomeUnknown].
func (c *Client) Close() error {
	c.mu.Lock()
	c.shut(ErrClosed)
	for l := range c.locks {
		c.pending.Add(1)
		l.awaited = true
		l.end(ErrClosed)
	}
	c.mu.Unlock()
	grace, cancel := context.WithTimeout(c.running, c.timeout)
	defer cancel()
	for c.pending.Load() > 0 && grace.Err() == nil {
		sleep(grace, closePoll)
	}
	left := c.pending.Load()
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	c.tasks.Wait()
	(&http.Client{Transport: c.transport}).CloseIdleConnections()
	if left > 0 {
		return fmt.Errorf("%w: %d locks or acquires are left to expire", ErrOutcomeUnknown, left)
	}
	return nil
}

// Check reports whether token holds the lock. The read is linearizable, but may be out of date
// when it arrives, so it does not replace fencing.
func (c *Client) Check(ctx context.Context, name string, token int64) (bool, error) {
	var answer struct{ Held bool }
	if err := checkText(name); err != nil {
		return false, err
	}
	err := c.call(ctx, &request{path: "locks/check", body: grant{name, token}, answer: &answer, isRead: true})
	return answer.Held, err
}

// bind returns a context that also ends when the client is closed.
func (c *Client) bind(ctx context.Context) (context.Context, func()) { return either(ctx, c.open) }

// either returns a child of ctx that also ends with other, and with its cause.
func either(ctx, other context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	if other.Err() != nil {
		cancel(context.Cause(other))
	}
	return ctx, func() { stop(); cancel(nil) }
}

// cleanUp runs a task that Close waits for. If the client has stopped, the task's requests fail at once.
func (c *Client) cleanUp(task func()) {
	c.mu.Lock()
	stopped := c.running.Err() != nil
	if !stopped {
		c.pending.Add(1)
		c.tasks.Go(func() { defer c.pending.Add(-1); task() })
	}
	c.mu.Unlock()
	if stopped {
		task()
	}
}

// sleep waits for d, and reports whether ctx is still live.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
