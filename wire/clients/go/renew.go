package raftlock

import (
	"context"
	"errors"
	"iter"
	"time"
)

const (
	renewalsPerTTL = 3
	// Timers stand still during a suspend, so the deadlines are compared with the clock this often.
	watchdogPeriod = 100 * time.Millisecond
	batchLocksMax  = 500
	batchSizeMax   = 250 << 10
)

// keep renews the locks that are due, and ends those whose deadline has passed. It never waits for a response.
func (c *Client) keep() {
	for c.open.Err() == nil {
		select {
		case <-time.After(c.tend()):
		case <-c.wake:
		case <-c.open.Done():
		}
	}
}

// wakeBy makes keep look at the locks no later than at. The caller holds the mutex.
func (c *Client) wakeBy(at time.Duration) {
	if at = min(at, c.now()+watchdogPeriod); at < c.wakeAt {
		c.wakeAt = at
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
}

// tend does what is due, and returns the time until more is.
func (c *Client) tend() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, isDue := c.now(), false
	for l := range c.locks {
		if l.isHeld(now) && now >= l.renewAt {
			isDue = true
			if l.renewing {
				c.leave(l.turn) // The slow renewal goes on, and still counts if it is answered.
			}
		}
	}
	turn, due := c.turn.Load(), []*Lock(nil)
	c.wakeAt = forever
	for l := range c.locks {
		// Locks that are nearly due come along, so that they share batches from then on.
		if now >= l.renewAt || isDue && !l.renewing && now+l.ttl/10 >= l.renewAt {
			l.renewing, l.turn, l.renewAt = true, turn, now+patienceFor(l.ttl)
			due = append(due, l)
		}
		c.wakeAt = min(c.wakeAt, l.renewAt, l.deadline, now+watchdogPeriod)
	}
	for batch := range batches(due) {
		c.tasks.Go(func() { c.renew(turn, batch) })
	}
	return c.wakeAt - now
}

func (c *Client) renew(turn uint64, batch []*Lock) {
	ctx, cancel := context.WithTimeout(c.open, max(c.timeout, 2*patienceMax))
	defer cancel()
	sent, outcomes := c.sendBatch(ctx, turn, "locks/renew-many", batch)
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	for i, l := range batch {
		// A late answer must not revive a lock, and an earlier one must not undo a force-release.
		if !l.isHeld(now) || l.renewAt == forever {
			continue
		}
		switch err := outcomes[i].err; {
		case err == nil:
			l.renewing, l.failure = false, nil
			l.extend(sent)
		case errors.Is(err, ErrLost):
			l.refused(err)
		case l.renewing && l.turn == turn:
			l.renewing, l.failure, l.renewAt = false, err, now+min(l.ttl/20, backoffMax/2)
		}
		c.wakeBy(l.renewAt)
	}
}

// refused handles the cluster's word that the lock is lost. The caller holds the client's mutex.
func (l *Lock) refused(err error) {
	if kindOf(err) == "ending" {
		l.failure, l.renewAt = err, forever // The lease is left to run out, so the work has until its deadline.
	} else {
		l.end(err)
	}
}

// batches splits locks to fit a request, even if JSON escapes every byte of their names.
func batches(locks []*Lock) iter.Seq[[]*Lock] {
	return func(yield func([]*Lock) bool) {
		for len(locks) > 0 {
			count := 0
			for size := 0; count < min(len(locks), batchLocksMax) && size < batchSizeMax; count++ {
				size += 6*len(locks[count].grant.Name) + 64
			}
			if !yield(locks[:count]) {
				return
			}
			locks = locks[count:]
		}
	}
}

// An outcome is what a renewal or a release found out about one lock.
type outcome struct {
	Problem
	Success  bool
	Released *bool // nil if a failover hid whether this request ended the lock
	err      error
}

// sendBatch makes one attempt, and leaves an endpoint that decides nothing.
func (c *Client) sendBatch(ctx context.Context, turn uint64, path string, batch []*Lock) (sent time.Duration, _ []outcome) {
	grants := make([]grant, len(batch))
	for i, l := range batch {
		grants[i] = l.grant
	}
	var answer struct{ Locks []outcome }
	r := &request{path: path, body: map[string]any{"locks": grants}, answer: &answer}
	err := c.exchange(ctx, turn, r)
	if err == nil && len(answer.Locks) != len(batch) {
		err = errors.New("the response does not match the batch")
	}
	if err != nil {
		answer.Locks = make([]outcome, len(batch))
	}
	decided := false
	for i := range answer.Locks {
		one := &answer.Locks[i]
		if one.err = err; err == nil && !one.Success {
			one.err = &one.Problem
		}
		decided = decided || one.Success || one.Outcome == "refused"
	}
	if !decided {
		c.leave(turn)
	}
	return r.sent, answer.Locks
}
