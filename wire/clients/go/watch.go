package raftlock

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// silenceMax is how long a stream may be silent. A node writes to it at least every 5 s.
const silenceMax = 12 * time.Second

// An EventKind says what an [Event] reports.
type EventKind string

// A watch begins with EventReset, the current holders and EventSynced. It does so again if it has missed changes.
const (
	EventReset    EventKind = "reset"    // forget all holders
	EventHolder   EventKind = "holder"   // a current holder, which may be repeated
	EventGone     EventKind = "gone"     // forget this holder, if it was reported
	EventSynced   EventKind = "synced"   // the holders are complete
	EventGranted  EventKind = "granted"  // a new holder
	EventOffered  EventKind = "offered"  // a waiter's turn has come
	EventTakenUp  EventKind = "taken_up" // it has accepted the offer
	EventMetadata EventKind = "metadata" // the holder changed its metadata
	EventEnding   EventKind = "ending"   // the lock was force-released, and is left to expire
	EventEnded    EventKind = "ended"    // see Cause
)

// An Event is a change of a lock. It shows the past, so it never proves that anyone holds the lock now.
type Event struct {
	Kind EventKind `json:"kind"`
	Claim
	Holder
	Offer    bool              `json:"offer"` // the holder has yet to accept the grant
	Cause    string            `json:"cause"`
	Metadata map[string]string `json:"metadata"`
}

// Watch yields the holders of a name, and then every change in order.
//
// It fails with [ErrUnavailable] if no node accepts it within the client's timeout. After that it
// resumes by itself on any endpoint. An error, such as that of ctx, is the last thing that it yields.
func (c *Client) Watch(ctx context.Context, name string) iter.Seq2[Event, error] {
	return c.watch(ctx, "resource="+url.QueryEscape(name))
}

// WatchPrefix is [Client.Watch] for all names that start with prefix.
func (c *Client) WatchPrefix(ctx context.Context, prefix string) iter.Seq2[Event, error] {
	return c.watch(ctx, "prefix="+url.QueryEscape(prefix))
}

var errStopped = errors.New("the loop has ended")

// A stream is the state of a watch across its connections.
type stream struct {
	query, lastID string
	opened        bool
	patience      time.Duration
	yield         func(Event, error) bool
}

func (c *Client) watch(ctx context.Context, query string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		ctx, cancel := c.bind(ctx)
		defer cancel()
		s, began := &stream{query: query, yield: yield, patience: patienceFor(c.timeout)}, c.now()
		for failures := 0; ; failures++ {
			turn, key, before := c.turn.Load(), c.key.get(keyFileAgeMax), s.lastID
			err := c.follow(ctx, turn, s)
			problem, answered := errors.AsType[*Problem](err)
			switch {
			case err == errStopped:
				return
			case ctx.Err() != nil:
				err = interrupted(ctx)
			case answered && problem.Outcome == "refused" && c.key.get(0) == key:
			case !s.opened && c.now()-began >= c.timeout:
				err = fmt.Errorf("%w: %v", ErrUnavailable, err)
			default:
				if s.lastID != before {
					failures = 0
				}
				c.leave(turn)
				sleep(ctx, backoff(failures))
				continue
			}
			yield(Event{}, err)
			return
		}
	}
}

// follow reads server-sent events from one connection, until it fails.
func (c *Client) follow(ctx context.Context, turn uint64, s *stream) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(s.patience, func() { cancel(errSilent) })
	defer silence.Stop()
	header := http.Header{}
	if s.lastID != "" {
		header.Set("Last-Event-ID", s.lastID)
	}
	response, err := c.send(ctx, turn, "/api/v1/watch?"+s.query, nil, header)
	if err != nil {
		if ctx.Err() != nil {
			s.patience = min(2*s.patience, silenceMax)
		}
		return err
	}
	if response.StatusCode != http.StatusOK {
		return problemIn(response)
	}
	defer response.Body.Close()
	s.patience = patienceFor(c.timeout)
	id, data := s.lastID, ""
	lines := bufio.NewScanner(response.Body)
	for silence.Reset(silenceMax); lines.Scan(); silence.Reset(silenceMax) {
		field, value, _ := strings.Cut(lines.Text(), ":")
		switch {
		case field == "id":
			id = strings.TrimSpace(value)
		case field == "data":
			data = value
		case lines.Text() == "":
			// Only a complete event moves the cursor, and the time that the loop's body takes is not silence.
			silence.Stop()
			if err := s.dispatch(data); err != nil {
				return err
			}
			s.lastID, data = id, ""
		}
	}
	return errors.Join(io.ErrUnexpectedEOF, lines.Err())
}

func (s *stream) dispatch(data string) error {
	if data == "" {
		return nil
	}
	var event struct {
		Event
		Detail string
	}
	if err := json.Unmarshal([]byte(data), &event); err != nil {
		return err
	}
	s.opened = true
	switch {
	case event.Kind == "closed" && event.Cause == "forbidden":
		return &Problem{Type: problemURN + "forbidden", Detail: event.Detail, Outcome: "refused"}
	case event.Kind == "closed":
		return errors.New(event.Detail)
	case !s.yield(event.Event, nil):
		return errStopped
	}
	return nil
}
