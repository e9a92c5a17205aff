package raftlock

import (
	"errors"
	"fmt"
	"strings"
)

// Test for these errors with [errors.Is].
var (
	// ErrNotAcquired means that someone else held the lock for the whole wait.
	ErrNotAcquired = errors.New("raftlock: lock not acquired")
	// ErrLost means that the lease ran out, or that the lock was force-released.
	ErrLost = errors.New("raftlock: lock lost")
	// ErrReleased is the cause of a lock's context after [Lock.Release].
	ErrReleased = errors.New("raftlock: lock released")
	// ErrUnavailable means that no node served the request, and that it had no effect.
	ErrUnavailable = errors.New("raftlock: cluster unavailable")
	// ErrOutcomeUnknown means that the request may have taken effect. The client keeps
	// cancelling such an acquire, or repeating such a release, in the background.
	ErrOutcomeUnknown = errors.New("raftlock: outcome unknown")
	// ErrInvalid means that an argument, an option or an environment variable is invalid.
	ErrInvalid = errors.New("raftlock: invalid argument")
	// ErrUnauthenticated means that the API key or JWT is missing, invalid or expired.
	ErrUnauthenticated = errors.New("raftlock: unauthenticated")
	// ErrForbidden means that the access rules deny the request.
	ErrForbidden = errors.New("raftlock: forbidden")
	// ErrQuota means that a quota or a limit of the cluster was reached.
	ErrQuota = errors.New("raftlock: quota exceeded")
	// ErrClosed means that the client was closed before or during the call.
	ErrClosed = errors.New("raftlock: client closed")
)

const problemURN = "urn:raftlock:problem:"

var sentinels = map[string]error{
	"held": ErrNotAcquired, "timeout": ErrNotAcquired, "not-held": ErrLost, "ending": ErrLost,
	"bad-request": ErrInvalid, "too-large": ErrInvalid, "unauthenticated": ErrUnauthenticated,
	"forbidden": ErrForbidden, "quota": ErrQuota,
}

// A Problem is a refusal by the cluster. Use [errors.As] to read its details.
type Problem struct {
	Type    string   `json:"type"` // such as "urn:raftlock:problem:held"
	Status  int      `json:"status"`
	Detail  string   `json:"detail"`
	Outcome string   `json:"outcome"`
	Holder  *Holder  `json:"holder"`  // who is in the way, if known
	Forcing *Forcing `json:"forcing"` // set after a force-release
}

// A Holder identifies a grant.
type Holder struct {
	Owner string `json:"clientId"`
	Token int64  `json:"lockToken"`
}

// A Forcing says who force-released a lock, and why.
type Forcing struct {
	By     string `json:"forcedBy"`
	Reason string `json:"reason"`
}

func (p *Problem) Error() string {
	if p.Forcing != nil {
		return fmt.Sprintf("raftlock: lock force-released by %q: %q", p.Forcing.By, p.Forcing.Reason)
	}
	return fmt.Sprintf("raftlock: %s: %s", p.kind(), p.Detail)
}

// Unwrap returns the error of this package that the problem stands for, if there is one.
func (p *Problem) Unwrap() error { return sentinels[p.kind()] }

func (p *Problem) kind() string { return strings.TrimPrefix(p.Type, problemURN) }

// kindOf returns the kind of the problem in err, or "".
func kindOf(err error) string {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p.kind()
	}
	return ""
}

func invalid(format string, values ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, values...))
}
