package raftlock

import (
	"context"
	"time"
)

// gatherMax is how long releases wait for the batch before theirs.
const gatherMax = 20 * time.Millisecond

// beginRelease ends the lock and queues its release, unless that has been done.
func (c *Client) beginRelease(l *Lock) {
	c.mu.Lock()
	if l.released != nil {
		c.mu.Unlock()
		return
	}
	l.isHeld(c.now())
	l.end(ErrReleased)
	l.released = make(chan struct{})
	if !l.awaited {
		c.pending.Add(1)
	}
	c.releases = append(c.releases, l)
	isFirst := !c.flushing
	c.flushing = true
	c.mu.Unlock()
	if isFirst {
		c.cleanUp(c.flush)
	}
}

// flush sends the queued releases. A lone one goes at once, and those that arrive meanwhile share a request.
func (c *Client) flush() {
	for {
		c.mu.Lock()
		queued := c.releases
		c.releases, c.flushing = nil, len(queued) > 0
		c.mu.Unlock()
		if len(queued) == 0 {
			return
		}
		for batch := range batches(queued) {
			done := make(chan struct{})
			c.cleanUp(func() { defer close(done); c.release(batch) })
			select {
			case <-done:
			case <-time.After(gatherMax):
			}
		}
	}
}

// release tries a batch once. Its failures are repeated one by one, so that none delays another.
func (c *Client) release(batch []*Lock) {
	ctx, cancel := context.WithTimeout(c.running, patienceFor(c.timeout))
	defer cancel()
	_, outcomes := c.sendBatch(ctx, c.turn.Load(), "locks/release-many", batch)
	for i, l := range batch {
		switch one := outcomes[i]; {
		case one.err != nil:
			c.cleanUp(func() {
				// The first attempt may have ended the lock, so "not held" is a success now.
				r := &request{path: "locks/release", body: l.grant, inDoubt: kindOf(one.err) == "" || kindOf(one.err) == "unknown"}
				err := c.insist(r)
				if err != nil && c.running.Err() != nil {
					err = ErrClosed
				}
				l.finishRelease(r.outcome(err))
			})
		case one.Released != nil && !*one.Released:
			l.finishRelease(&Problem{Type: problemURN + "not-held", Detail: "the lock ended before its release", Forcing: one.Forcing})
		default:
			l.finishRelease(nil)
		}
	}
}

func (l *Lock) finishRelease(err error) {
	l.releaseErr = err
	l.client.pending.Add(-1)
	close(l.released)
}
