package raftlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

const lease = 9895 * time.Millisecond // the default TTL, less its margin

func TestDeadlineCountsFromBeforeTheRequest(t *testing.T) {
	simulate(t, func(s seen) string {
		time.Sleep(500 * time.Millisecond)
		return map[string]string{"renew-many": hang}[s.op]
	}, func(t *testing.T, r *rig) {
		lock := r.lock(t, "x")
		<-lock.Context().Done()
		equal(t, time.Since(r.began), lease)
		is(t, context.Cause(lock.Context()), ErrLost)
		equal(t, len(r.requests("release-many")), 0)
		is(t, lock.Release(t.Context()), ErrLost)
		equal(t, len(r.requests("release-many")), 1)
	})
}

func TestSuspendEndsTheLock(t *testing.T) {
	simulate(t, always(nil), func(t *testing.T, r *rig) {
		asked, watched := r.lock(t, "x"), r.lock(t, "y")
		time.Sleep(time.Second)
		r.suspended.Add(int64(time.Hour))
		is(t, asked.Context().Err(), context.Canceled)
		<-watched.Context().Done()
		equal(t, time.Since(r.began) <= time.Second+watchdogPeriod, true)
	})
}

func TestRenewalsShareBatchesAndLeaveASilentEndpoint(t *testing.T) {
	simulate(t, func(s seen) string {
		if s.op == "renew-many" && s.URL.Host == "a" {
			return hang
		}
		return ""
	}, func(t *testing.T, r *rig) {
		first := r.lock(t, "x")
		time.Sleep(200 * time.Millisecond)
		second := r.lock(t, "y")
		time.Sleep(time.Minute)
		is(t, errors.Join(first.Err(), second.Err()), nil)
		equal(t, r.requests("renew-many")[1].URL.Host, "b")
		for _, s := range r.requests("renew-many") {
			equal(t, len(s.body.Locks), 2)
		}
	})
}

func TestForceReleaseStopsRenewalsAndSaysWhy(t *testing.T) {
	ending := `{"locks": [{"type": "urn:raftlock:problem:ending", "outcome": "refused", "forcing": {"reason": "stuck"}}]}`
	simulate(t, always(map[string]string{"renew-many": ending}), func(t *testing.T, r *rig) {
		err := r.WithLock(t.Context(), "x", func(ctx context.Context, _ *Lock) error {
			<-ctx.Done()
			return nil
		})
		is(t, err, ErrLost)
		problem, _ := errors.AsType[*Problem](err)
		equal(t, problem.Forcing.Reason, "stuck")
		equal(t, time.Since(r.began), lease)
		equal(t, len(r.requests("renew-many")), 1)
	})
}

func TestLongWaitKeepsItsKeyAndRenewsBeforeReturning(t *testing.T) {
	simulate(t, func(s seen) string {
		if s.op == "acquire" && s.nth < 3 {
			return hang
		} else if s.op == "acquire" {
			time.Sleep(4 * time.Second)
		}
		return ""
	}, func(t *testing.T, r *rig) {
		r.lock(t, "x")
		polls := r.requests("acquire")
		equal(t, polls[2].URL.Host, "a")
		equal(t, polls[2].Header.Get("Idempotency-Key"), polls[0].Header.Get("Idempotency-Key"))
		equal(t, len(r.requests("renew")), 1)
	})
}

func TestWaitLeavesASilentEndpoint(t *testing.T) {
	simulate(t, func(s seen) string { return map[string]string{"a": hang}[s.URL.Host] }, func(t *testing.T, r *rig) {
		r.lock(t, "x")
		equal(t, time.Since(r.began) < 2*time.Second, true)
	})
}

func TestRefusalAfterALostAnswerNeedsACancel(t *testing.T) {
	for cancel, want := range map[string]error{"": ErrQuota, refusal("unavailable"): ErrOutcomeUnknown} {
		simulate(t, func(s seen) string {
			if s.op == "acquire" && s.nth == 1 {
				return drop
			}
			return map[string]string{"acquire": refusal("quota"), "cancel": cancel}[s.op]
		}, func(t *testing.T, r *rig) {
			_, err := r.TryAcquire(t.Context(), "x")
			is(t, err, want)
			equal(t, errors.Is(err, ErrQuota), want == ErrQuota)
			equal(t, r.requests("cancel")[0].Header.Get("Idempotency-Key"), r.requests("acquire")[0].Header.Get("Idempotency-Key"))
		})
	}
}

func TestFailuresWithoutEffectNeedNoCancel(t *testing.T) {
	for kind, want := range map[string]error{"unavailable": ErrUnavailable, "held": ErrNotAcquired, "unauthenticated": ErrUnauthenticated} {
		simulate(t, always(map[string]string{"acquire": refusal(kind)}), func(t *testing.T, r *rig) {
			_, err := r.TryAcquire(t.Context(), "x")
			is(t, err, want)
			equal(t, len(r.requests("cancel")), 0)
		})
	}
}

func TestCloseWaitsForTheCancelOfAnAbandonedAcquire(t *testing.T) {
	simulate(t, func(s seen) string {
		if s.op == "acquire" || s.op == "cancel" && s.nth < 3 {
			return hang
		}
		return ""
	}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := r.Acquire(ctx, "x")
		is(t, err, context.DeadlineExceeded)
		is(t, err, ErrOutcomeUnknown)
		is(t, r.Close(), nil)
		equal(t, len(r.requests("cancel")), 3)
		_, err = r.Acquire(t.Context(), "x")
		is(t, err, ErrClosed)
	})
}

func TestCloseStopsWorkAndLeavesLocksInUseToExpire(t *testing.T) {
	simulate(t, always(nil), func(t *testing.T, r *rig) {
		obedient, busy := r.lock(t, "x"), r.lock(t, "y")
		context.AfterFunc(obedient.Context(), func() { _ = obedient.Release(context.Background()) })
		is(t, r.Close(), ErrOutcomeUnknown)
		is(t, busy.Release(t.Context()), ErrClosed)
		equal(t, len(r.requests("release-many")), 1)
		equal(t, r.requests("release-many")[0].body.Locks[0].Name, "x")
	})
}

func TestConcurrentReleasesShareARequest(t *testing.T) {
	simulate(t, func(seen) string { time.Sleep(time.Millisecond); return "" }, func(t *testing.T, r *rig) {
		var group sync.WaitGroup
		for i := range 50 {
			group.Go(func() { is(t, r.lock(t, fmt.Sprint(i)).Release(t.Context()), nil) })
		}
		group.Wait()
		equal(t, len(r.requests("release-many")) <= 2, true)
	})
}

func TestReleaseReportsALossOnlyIfNoAttemptCanHaveEndedTheLock(t *testing.T) {
	for first, want := range map[string]error{
		`{"locks": [{"success": true, "released": false}]}`: ErrLost,
		`{"locks": [{"success": true, "released": null}]}`:  nil,
		drop: nil,
	} {
		simulate(t, always(map[string]string{"release-many": first, "release": `{"released": false}`}), func(t *testing.T, r *rig) {
			is(t, r.lock(t, "x").Release(t.Context()), want)
		})
	}
}

func TestOncePerRunsOnlyWhenDueAndInsistsOnRecordingSuccess(t *testing.T) {
	simulate(t, func(s seen) string {
		if s.op == "finish-run" && s.nth < 30 {
			return refusal("unknown")
		}
		return map[string]string{"begin-run": fmt.Sprintf(`{"due": %t}`, s.nth == 1)}[s.op]
	}, func(t *testing.T, r *rig) {
		runs := 0
		for _, due := range []bool{true, false} {
			ran, err := r.OncePer(t.Context(), "x", time.Hour, func(context.Context, *Lock) error { runs++; return nil })
			is(t, err, nil)
			equal(t, ran, due)
		}
		equal(t, runs, 1)
		equal(t, len(r.requests("finish-run")), 30)
	})
}

func TestNameMustBeUTF8(t *testing.T) {
	simulate(t, always(nil), func(t *testing.T, r *rig) {
		_, err := r.Acquire(t.Context(), "a\xff")
		is(t, err, ErrInvalid)
	})
}

func TestBatchesOfLongNamesFitARequest(t *testing.T) {
	locks, total := make([]*Lock, 1000), 0
	for i := range locks {
		locks[i] = &Lock{grant: grant{Name: strings.Repeat("<", 512)}}
	}
	for batch := range batches(locks) {
		equal(t, len(batch)*(512*len(`\u003c`)+50) < 256<<10, true)
		total += len(batch)
	}
	equal(t, total, len(locks))
}

func TestObserveResumesAfterTheLastCompleteEvent(t *testing.T) {
	granted := "id: 2\ndata: " + `{"kind": "granted", "lockToken": 7, "limit": 1, "metadata": {"value": "ann"}}` + "\n"
	streams := []string{
		"data: {\"kind\": \"synced\"}\r\n\r\n: alive\nid: 1\n\n" + granted,
		granted + "\ndata: " + `{"kind": "closed", "cause": "forbidden"}` + "\n\n",
	}
	simulate(t, func(s seen) string { return streams[s.nth-1] }, func(t *testing.T, r *rig) {
		var got []string
		for leader, err := range r.Observe(t.Context(), "x") {
			got = append(got, fmt.Sprint(leader, errors.Is(err, ErrForbidden)))
		}
		equal(t, strings.Join(got, ", "), "<nil> false, &{{ 7} ann} false, <nil> true")
		equal(t, r.requests("watch")[1].Header.Get("Last-Event-ID"), "1")
	})
}
