package raftlock

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	responseSizeMax = 16 << 20
	backoffMin      = 10 * time.Millisecond
	backoffMax      = 500 * time.Millisecond
	patienceMin     = 50 * time.Millisecond
	patienceMax     = 2 * time.Second
)

var (
	errSilent = errors.New("the endpoint does not respond")
	errRepoll = errors.New("still waiting for the lock")
)

// A request is one call of the API, and what its attempts have found out.
type request struct {
	path         string // below /api/v1/
	body, answer any    // without a body, it is a GET
	key          string // the Idempotency-Key
	isRead       bool
	limit        time.Duration // how long to retry; by default the client's timeout
	patience     time.Duration // how long an endpoint may be silent; by default a share of the timeout
	poll         time.Duration // if set, it is a long poll that is repeated this often

	sent    time.Duration // just before the last attempt
	reached atomic.Bool   // the last attempt had a connection
	inDoubt bool          // an attempt without a final answer may take effect
}

// patienceFor leaves time to try several endpoints within span.
func patienceFor(span time.Duration) time.Duration { return min(max(span/6, patienceMin), patienceMax) }

// leave moves on to the next endpoint, unless another request has done so since turn.
func (c *Client) leave(turn uint64) { c.turn.CompareAndSwap(turn, turn+1) }

func (c *Client) endpoint(turn uint64) int { return int(turn % uint64(len(c.endpoints))) }

// call is retry for a caller, whose request ends when the client is closed.
func (c *Client) call(ctx context.Context, r *request) error {
	ctx, cancel := c.bind(ctx)
	defer cancel()
	return r.outcome(c.retry(ctx, r))
}

// outcome keeps a failure from being reported as such if an earlier attempt may take effect.
func (r *request) outcome(err error) error {
	switch {
	case err == nil || r.isRead || !r.inDoubt || isFinal(err):
		return err
	case kindOf(err) != "" || errors.Is(err, ErrUnavailable):
		return fmt.Errorf("%w (%v)", ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// isFinal reports whether err is the outcome of a request, and not only of its last attempt.
func isFinal(err error) bool {
	kind := kindOf(err)
	return errors.Is(err, ErrNotAcquired) || errors.Is(err, ErrLost) || kind == "cancelled" || kind == "stale-serial"
}

// interrupted returns why ctx has ended, as an error that matches both ctx.Err() and its cause.
func interrupted(ctx context.Context) error {
	cause := context.Cause(ctx)
	if errors.Is(cause, ctx.Err()) || cause == ErrClosed {
		return cause
	}
	return fmt.Errorf("%w: %w", ctx.Err(), cause)
}

// retry tries the endpoints in turn until one accepts or refuses the request.
func (c *Client) retry(ctx context.Context, r *request) error {
	began, limit := c.now(), cmp.Or(r.limit, c.timeout)
	patience, everReached := cmp.Or(r.patience, patienceFor(c.timeout)), false
	for tries := 1; ctx.Err() == nil; tries++ {
		turn, key := c.turn.Load(), c.key.get(keyFileAgeMax)
		err := c.attempt(ctx, turn, r, patience, limit-(c.now()-began))
		if err == nil {
			return nil
		}
		everReached = everReached || r.reached.Load()
		problem, answered := errors.AsType[*Problem](err)
		// A credential can end during a wait, which leaves the waiter in the queue.
		expiring := answered && strings.HasPrefix(problem.Detail, "the token expires during the wait")
		if !answered && r.reached.Load() || answered && problem.Outcome == "unknown" || expiring ||
			r.poll > 0 && errors.Is(err, ErrUnauthenticated) && c.now()-r.sent > patienceMax {
			r.inDoubt = true
		}
		switch {
		case ctx.Err() != nil:
			return interrupted(ctx)
		case err == errRepoll:
			tries = 0
		case expiring || errors.Is(err, ErrUnauthenticated) && c.key.get(0) != key:
		case answered && problem.Outcome == "refused":
			return err
		default:
			c.leave(turn)
			// All endpoints may be slow rather than silent.
			if err == errSilent && tries >= len(c.endpoints) {
				patience = min(2*patience, c.timeout)
			}
		}
		if spent := c.now() - began; spent >= limit || spent >= c.timeout && !everReached {
			return fmt.Errorf("%w: %s: %v", ErrUnavailable, c.endpoints[c.endpoint(turn)], err)
		}
		if tries >= len(c.endpoints) {
			sleep(ctx, backoff(tries-len(c.endpoints)))
		}
	}
	return interrupted(ctx)
}

func backoff(failures int) time.Duration {
	d := min(backoffMin<<min(failures, 10), backoffMax)
	return d/2 + rand.N(d)
}

// attempt sends the request once, and gives up on an endpoint that is silent.
func (c *Client) attempt(ctx context.Context, turn uint64, r *request, patience, left time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	left = max(left, patienceMin)
	// A node says nothing during a long poll, so a second request asks whether it is alive. The poll
	// is also repeated, in case only its own connection has failed. Its key keeps its place in the queue.
	watchdog := time.AfterFunc(min(patience, left), func() {
		until := time.Now().Add(min(r.poll, left) - patience)
		for r.poll > 0 && r.reached.Load() && c.isAlive(ctx, turn, patience) {
			if !sleep(ctx, min(patience, time.Until(until))) || !time.Now().Before(until) {
				cancel(errRepoll)
				return
			}
		}
		cancel(errSilent)
	})
	defer watchdog.Stop()
	err := c.exchange(ctx, turn, r)
	if err != nil && ctx.Err() != nil && kindOf(err) == "" {
		return context.Cause(ctx)
	}
	return err
}

// A probe is the latest liveness check of an endpoint, which all long polls share.
type probe struct {
	mu    sync.Mutex
	at    time.Time
	done  chan struct{}
	alive *bool
}

func (c *Client) isAlive(ctx context.Context, turn uint64, patience time.Duration) bool {
	p := &c.probes[c.endpoint(turn)]
	p.mu.Lock()
	isOurs := time.Since(p.at) >= patience
	if isOurs {
		p.at, p.done, p.alive = time.Now(), make(chan struct{}), new(bool)
	}
	done, alive := p.done, p.alive
	p.mu.Unlock()
	if isOurs {
		ctx, cancel := context.WithTimeout(c.open, patience)
		defer cancel()
		// Any response will do: a node that has lost its cluster ends its long polls itself.
		if response, err := c.send(ctx, turn, "/healthz", nil, http.Header{}); err == nil {
			_, _ = readBody(response)
			*alive = true
		}
		close(done)
	}
	select {
	case <-done:
		return *alive
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return false
}

// exchange sends the request to one endpoint, and decodes the response.
func (c *Client) exchange(ctx context.Context, turn uint64, r *request) error {
	header := http.Header{}
	if r.key != "" {
		header.Set("Idempotency-Key", r.key)
	}
	r.reached.Store(false)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { r.reached.Store(true) }})
	r.sent = c.now()
	response, err := c.send(ctx, turn, "/api/v1/"+r.path, r.body, header)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return problemIn(response)
	}
	data, err := readBody(response)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, cmp.Or[any](r.answer, &struct{}{}))
}

// send uses the transport directly, so redirects are not followed.
func (c *Client) send(ctx context.Context, turn uint64, path string, body any, header http.Header) (*http.Response, error) {
	method, content := http.MethodGet, io.Reader(nil)
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		method, content = http.MethodPost, bytes.NewReader(data)
		header.Set("Content-Type", "application/json")
	}
	if key := c.key.get(keyFileAgeMax); key != "" {
		header.Set("Authorization", "Bearer "+key)
	}
	message, err := http.NewRequestWithContext(ctx, method, c.endpoints[c.endpoint(turn)]+path, content)
	if err != nil {
		return nil, err
	}
	// Without GetBody, net/http cannot repeat a POST unseen, which would hide that its outcome is in doubt.
	message.Header, message.GetBody = header, nil
	return c.transport.RoundTrip(message)
}

func readBody(response *http.Response) ([]byte, error) {
	defer response.Body.Close()
	return io.ReadAll(io.LimitReader(response.Body, responseSizeMax))
}

// problemIn returns the error of a response. One from a proxy says nothing about the outcome.
func problemIn(response *http.Response) error {
	var problem Problem
	data, _ := readBody(response)
	if json.Unmarshal(data, &problem) != nil || !strings.HasPrefix(problem.Type, problemURN) {
		return fmt.Errorf("unexpected HTTP status %d", response.StatusCode)
	}
	return &problem
}
