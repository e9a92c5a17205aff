package raftlock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A rig is a client on simulated time, whose endpoints "a" and "b" are scripted.
// synctest also fails a test that leaves a goroutine behind.
type rig struct {
	*Client
	began     time.Time
	suspended atomic.Int64
	script    func(seen) string
	logMu     sync.Mutex
	log       []seen
}

// seen is a request, and the nth of its operation.
type seen struct {
	*http.Request
	op   string
	nth  int
	body struct{ Locks []grant }
}

// A script returns a response's body, "" for a success, or one of these.
const (
	hang = "hang"
	drop = "drop"
)

func refusal(kind string) string {
	outcome := map[string]string{"unknown": "unknown", "unavailable": "not_taken"}[kind]
	if outcome == "" {
		outcome = "refused"
	}
	return fmt.Sprintf(`{"type": "%s%s", "outcome": %q}`, problemURN, kind, outcome)
}

func simulate(t *testing.T, script func(seen) string, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{began: time.Now(), script: script}
		settings := config{endpoints: []string{"http://a", "http://b"}, timeout: 5 * time.Second, key: &credential{}}
		r.Client = start(settings, func() time.Duration { return time.Since(r.began) + time.Duration(r.suspended.Load()) }, r)
		defer r.Close()
		test(t, r)
	})
}

func (r *rig) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx := request.Context()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if trace := httptrace.ContextClientTrace(ctx); trace != nil {
		trace.GotConn(httptrace.GotConnInfo{})
	}
	s := seen{Request: request, op: path.Base(request.URL.Path)}
	if request.Body != nil {
		_ = json.NewDecoder(request.Body).Decode(&s.body)
	}
	s.nth = len(r.requests(s.op)) + 1
	r.logMu.Lock()
	r.log = append(r.log, s)
	r.logMu.Unlock()
	status, body := http.StatusOK, r.script(s)
	switch {
	case body == hang || ctx.Err() != nil:
		<-ctx.Done()
		return nil, ctx.Err()
	case body == drop:
		return nil, io.ErrUnexpectedEOF
	case strings.HasPrefix(body, `{"type"`):
		status = http.StatusConflict
	case body == "":
		body = `{"lockToken": 7, "locks": [` + strings.TrimSuffix(strings.Repeat(`{"success": true},`, len(s.body.Locks)), ",") + `]}`
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func (r *rig) requests(op string) (found []seen) {
	r.logMu.Lock()
	defer r.logMu.Unlock()
	for _, s := range r.log {
		if s.op == op {
			found = append(found, s)
		}
	}
	return found
}

func (r *rig) lock(t *testing.T, name string) *Lock {
	t.Helper()
	lock, err := r.Acquire(context.Background(), name)
	is(t, err, nil)
	return lock
}

// always answers each operation in the same way.
func always(answers map[string]string) func(seen) string {
	return func(s seen) string { return answers[s.op] }
}

func is(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
