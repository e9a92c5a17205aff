package raftlock

import (
	"context"
	"iter"
	"maps"
	"net/url"
	"slices"
	"sync/atomic"
)

const valueKey = "value"

// A Leader is the winner of an election, with the value that it has published, such as its address.
type Leader struct {
	Holder
	Value string `json:"value"`
}

// A Term is the lock of an elected candidate. Stop leading when its context ends, and release it to resign.
type Term struct {
	*Lock
	metadata map[string]string
	serial   atomic.Int64
}

// Campaign waits until this candidate is elected, and publishes value.
func (c *Client) Campaign(ctx context.Context, election, value string, options ...LockOption) (*Term, error) {
	term := &Term{}
	var err error
	term.Lock, err = c.Acquire(ctx, election, append(slices.Clip(options), func(t *terms) {
		t.metadata[valueKey] = value
		term.metadata = t.metadata
	})...)
	if err != nil {
		return nil, err
	}
	return term, nil
}

// Proclaim publishes a new value without another election.
func (t *Term) Proclaim(ctx context.Context, value string) error {
	if err := checkText(value); err != nil {
		return err
	}
	metadata := maps.Clone(t.metadata)
	metadata[valueKey] = value
	err := t.ask(ctx, "locks/change-metadata", map[string]any{"metadata": metadata, "serial": t.serial.Add(1)}, nil)
	if kindOf(err) == "stale-serial" {
		return nil // An earlier attempt took effect, or a later value has replaced this one.
	}
	return err
}

// Leader returns the leader of an election, or nil if it has none.
func (c *Client) Leader(ctx context.Context, election string) (*Leader, error) {
	var leader Leader
	err := c.call(ctx, &request{path: "leaders/" + url.PathEscape(election), answer: &leader, isRead: true})
	if kindOf(err) == "not-found" {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &leader, nil
}

// Observe yields the leader of an election, or nil, and then each change. It ends as [Client.Watch] does.
func (c *Client) Observe(ctx context.Context, election string) iter.Seq2[*Leader, error] {
	return func(yield func(*Leader, error) bool) {
		var current Leader
		reported, synced := Leader{Holder: Holder{Token: -1}}, false
		for event, err := range c.Watch(ctx, election) {
			if err != nil {
				yield(nil, err)
				return
			}
			switch event.Kind {
			case EventReset:
				current, synced = Leader{}, false
			case EventSynced:
				synced = true
			case EventEnded, EventGone:
				if event.Token == current.Token {
					current = Leader{}
				}
			case EventHolder, EventGranted, EventTakenUp, EventMetadata:
				if event.Limit == 1 && !event.Offer {
					current = Leader{event.Holder, event.Metadata[valueKey]}
				}
			}
			if !synced || current == reported {
				continue
			}
			reported = current
			var leader *Leader
			if current.Token != 0 {
				leader = new(current)
			}
			if !yield(leader, nil) {
				return
			}
		}
	}
}
