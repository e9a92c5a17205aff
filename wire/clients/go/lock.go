package raftlock

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A grant names a lock in a request.
type grant struct {
	Name  string `json:"resourceId"`
	Token int64  `json:"lockToken"`
}

// A Lock is a grant that the client renews. It is safe for concurrent use.
// Release it once the work has stopped, even if it was lost.
type Lock struct {
	client *Client
	grant  grant
	ttl    time.Duration
	ctx    context.Context
	cancel context.CancelCauseFunc

	// The client's mutex guards these.
	deadline, renewAt time.Duration
	renewing          bool   // the last renewal is unanswered
	turn              uint64 // where it was sent
	failure           error  // why it failed
	awaited           bool   // Close waits for the release
	released          chan struct{}

	releaseErr error // set before released is closed
}

// hold starts to renew a grant, whose lease began no earlier than sent.
func (c *Client) hold(ctx context.Context, g grant, ttl, sent time.Duration) (*Lock, error) {
	l := &Lock{client: c, grant: g, ttl: ttl}
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open.Err() != nil {
		return nil, ErrClosed
	}
	l.extend(sent)
	if c.now() >= l.deadline {
		return nil, fmt.Errorf("%w: the response took longer than the TTL", ErrLost)
	}
	c.locks[l] = struct{}{}
	c.wakeBy(l.renewAt)
	return l, nil
}

// extend counts the lease from before its request was sent, less a margin for clocks whose rates differ by 1%.
func (l *Lock) extend(sent time.Duration) {
	if deadline := sent + l.ttl - (l.ttl/100 + 5*time.Millisecond); deadline > l.deadline {
		l.deadline, l.renewAt = deadline, sent+l.ttl/renewalsPerTTL
	}
}

// end stops the renewals and the holder's work. The caller holds the client's mutex.
func (l *Lock) end(cause error) {
	delete(l.client.locks, l)
	l.cancel(cause)
}

// isHeld ends the lock if its deadline has passed. The caller holds the client's mutex.
func (l *Lock) isHeld(now time.Duration) bool {
	if l.ctx.Err() == nil && now >= l.deadline {
		cause := l.failure
		if !errors.Is(cause, ErrLost) {
			cause = fmt.Errorf("%w: %q was not renewed in time", ErrLost, l.grant.Name)
			if l.failure != nil {
				cause = fmt.Errorf("%w (%v)", cause, l.failure)
			}
		}
		l.end(cause)
	}
	return l.ctx.Err() == nil
}

// Name returns the name that was passed to Acquire.
func (l *Lock) Name() string { return l.grant.Name }

// Token returns the fencing token, which is larger than that of every earlier grant.
func (l *Lock) Token() int64 { return l.grant.Token }

// Err returns nil while the lock is held, and then an error that matches [ErrLost], [ErrReleased]
// or [ErrClosed]. It reads the clock, so it is correct right after a pause or a suspend.
func (l *Lock) Err() error {
	l.client.mu.Lock()
	defer l.client.mu.Unlock()
	l.isHeld(l.client.now())
	return context.Cause(l.ctx)
}

// Context returns a context that is cancelled when the lock ends, with [Lock.Err] as its cause.
// It has the values of Acquire's context.
func (l *Lock) Context() context.Context { return guarded{l.ctx, l} }

// guarded is a child of a lock's context whose Err reads the clock, since timers are late after a pause.
type guarded struct {
	context.Context
	lock *Lock
}

func (g guarded) Err() error {
	if g.Context.Err() == nil && g.lock.Err() != nil {
		<-g.Done()
	}
	return g.Context.Err()
}

// Release cancels the lock's context and frees the lock. It returns [ErrLost] if the lock had been lost.
//
// The release goes on in the background if ctx ends or the client's timeout passes, and the result
// is then [ErrOutcomeUnknown]. Calling Release again waits for the same release.
func (l *Lock) Release(ctx context.Context) error {
	c := l.client
	c.beginRelease(l)
	var err error
	select {
	case <-l.released:
		err = l.releaseErr
	case <-ctx.Done():
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, interrupted(ctx))
	case <-time.After(c.timeout):
		err = fmt.Errorf("%w: the release of %q is not confirmed yet", ErrOutcomeUnknown, l.grant.Name)
	}
	if cause := context.Cause(l.ctx); errors.Is(cause, ErrLost) {
		return cause
	}
	return err
}

// WithLock runs work while it holds the lock. work's context ends with ctx, or when the lock is lost.
// The result joins work's error with that of the release, which is [ErrLost] after a loss.
func (c *Client) WithLock(ctx context.Context, name string, work func(context.Context, *Lock) error, options ...LockOption) (err error) {
	lock, err := c.Acquire(ctx, name, options...)
	if err != nil {
		return err
	}
	defer func() {
		if failure := lock.Release(context.WithoutCancel(ctx)); failure != nil && !errors.Is(err, failure) {
			err = errors.Join(err, failure)
		}
	}()
	ctx, cancel := either(ctx, lock.ctx)
	defer cancel()
	return work(guarded{ctx, lock}, lock)
}

// ask makes a request that only the lock's holder may make.
func (l *Lock) ask(ctx context.Context, path string, fields map[string]any, answer any) error {
	if err := l.Err(); err != nil {
		return err
	}
	fields["resourceId"], fields["lockToken"] = l.grant.Name, l.grant.Token
	err := l.client.call(ctx, &request{path: path, body: fields, answer: answer})
	if errors.Is(err, ErrLost) {
		l.client.mu.Lock()
		defer l.client.mu.Unlock()
		l.refused(err)
	}
	return err
}

// OncePer runs work under the lock, unless it has already succeeded in this period on any host.
// It reports whether work ran. It waits for the lock for at most one period, unless [WithWait] is given.
func (c *Client) OncePer(ctx context.Context, name string, period time.Duration, work func(context.Context, *Lock) error, options ...LockOption) (ran bool, err error) {
	began := c.now()
	err = c.WithLock(ctx, name, func(ctx context.Context, lock *Lock) error {
		var run struct{ Due bool }
		begin := map[string]any{"period": period.Seconds(), "waited": (c.now() - began).Seconds()}
		if err := lock.ask(ctx, "locks/begin-run", begin, &run); err != nil || !run.Due {
			return err
		}
		ran = true
		failure := work(ctx, lock)
		ctx = context.WithoutCancel(ctx)
		finish := map[string]any{"period": period.Seconds(), "exitCode": 0}
		if failure != nil {
			finish["exitCode"] = 1
			_ = lock.ask(ctx, "locks/finish-run", finish, nil) // Only the audit log needs it.
			return failure
		}
		// A success that is not recorded would run again, so keep trying while the lock is held.
		for {
			err := lock.ask(ctx, "locks/finish-run", finish, nil)
			if !errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrOutcomeUnknown) || !sleep(c.open, backoffMax) {
				return err
			}
		}
	}, append([]LockOption{WithWait(period)}, options...)...)
	return ran, err
}
