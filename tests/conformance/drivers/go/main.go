// The conformance driver of the Go client. tests/conformance/driver.py describes its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"raftlock"
)

type command struct {
	ID, Client, Lock, Call         int
	Op, Owner, Name, Value, Prefix string
	Endpoints                      []string
	Token                          int64
	TimeoutMs                      time.Duration `json:"timeout_ms"`
	TTLMs                          time.Duration `json:"ttl_ms"`
	WaitMs                         time.Duration `json:"wait_ms"`
	Claims                         []struct {
		Name          string
		Shared        bool
		Limit, Weight int
	}
}

type fields = map[string]any

// These are keyed by the id of the command that made the value.
var clients, locks, terms, cancels sync.Map

func get[T any](from *sync.Map, id int) T {
	value, _ := from.Load(id)
	found, _ := value.(T)
	return found
}

var output sync.Mutex

func say(id int, line fields) {
	output.Lock()
	defer output.Unlock()
	line["id"] = id
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func main() {
	fmt.Println(`{"protocol": "http"}`)
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		cancels.Store(c.ID, cancel)
		go func() {
			defer cancels.Delete(c.ID)
			defer cancel()
			answer := fields{}
			err := c.run(ctx, answer)
			if (c.Op == "watch" || c.Op == "observe") && (ctx.Err() != nil || errors.Is(err, raftlock.ErrClosed)) {
				return
			}
			if err != nil {
				answer = fields{"error": classify(err), "message": err.Error()}
			}
			say(c.ID, answer)
			if lock := get[*raftlock.Lock](&locks, c.ID); lock != nil {
				<-lock.Context().Done()
				if cause := context.Cause(lock.Context()); errors.Is(cause, raftlock.ErrLost) {
					say(c.ID, fields{"event": "lost", "message": cause.Error()})
				}
			}
		}()
	}
}

func classify(err error) string {
	switch {
	case errors.Is(err, raftlock.ErrNotAcquired):
		return "refused"
	case errors.Is(err, context.Canceled):
		return "cancelled"
	case errors.Is(err, raftlock.ErrLost):
		return "lost"
	case errors.Is(err, raftlock.ErrOutcomeUnknown):
		return "unknown"
	case errors.Is(err, raftlock.ErrUnavailable):
		return "unavailable"
	}
	return "other"
}

func (c command) run(ctx context.Context, answer fields) (err error) {
	client, lock := get[*raftlock.Client](&clients, c.Client), get[*raftlock.Lock](&locks, c.Lock)
	ttl := raftlock.WithTTL(c.TTLMs * time.Millisecond)
	switch c.Op {
	case "connect":
		client, err = raftlock.New(raftlock.WithEndpoints(c.Endpoints...), raftlock.WithOwner(c.Owner),
			raftlock.WithTimeout(c.TimeoutMs*time.Millisecond))
		clients.Store(c.ID, client)
	case "close":
		return client.Close()
	case "acquire", "try":
		acquire, first := client.Acquire, c.Claims[0]
		if c.Op == "try" {
			acquire = client.TryAcquire
		}
		options := []raftlock.LockOption{ttl, raftlock.WithWait(c.WaitMs * time.Millisecond), raftlock.Semaphore(first.Limit, first.Weight)}
		if first.Shared {
			options = append(options, raftlock.Shared())
		}
		for _, claim := range c.Claims[1:] {
			options = append(options, raftlock.WithClaims(raftlock.Claim(claim)))
		}
		if lock, err = acquire(ctx, first.Name, options...); err == nil {
			locks.Store(c.ID, lock)
			answer["token"] = lock.Token()
		} else if c.Op == "try" && errors.Is(err, raftlock.ErrNotAcquired) {
			answer["token"], err = nil, nil
		}
	case "campaign":
		term, err := client.Campaign(ctx, c.Name, c.Value, ttl)
		if err != nil {
			return err
		}
		terms.Store(c.ID, term)
		locks.Store(c.ID, term.Lock)
		answer["token"] = term.Token()
	case "cancel":
		if cancel := get[context.CancelFunc](&cancels, c.Call); cancel != nil {
			cancel()
		}
	case "held":
		answer["held"] = lock.Context().Err() == nil
	case "release":
		return lock.Release(ctx)
	case "proclaim":
		return get[*raftlock.Term](&terms, c.Lock).Proclaim(ctx, c.Value)
	case "check":
		answer["held"], err = client.Check(ctx, c.Name, c.Token)
	case "leader":
		leader, err := client.Leader(ctx, c.Name)
		describe(leader, answer)
		return err
	case "watch":
		for event, err := range client.WatchPrefix(ctx, c.Prefix) {
			if err != nil {
				return err
			}
			line := fields{"event": event.Kind}
			if event.Name != "" {
				line["name"], line["token"] = event.Name, event.Token
			}
			say(c.ID, line)
		}
	case "observe":
		for leader, err := range client.Observe(ctx, c.Name) {
			if err != nil {
				return err
			}
			say(c.ID, describe(leader, fields{"event": "leader"}))
		}
	default:
		return fmt.Errorf("unknown op %q", c.Op)
	}
	return err
}

func describe(leader *raftlock.Leader, line fields) fields {
	line["value"], line["token"] = nil, nil
	if leader != nil {
		line["value"], line["token"] = leader.Value, leader.Token
	}
	return line
}
