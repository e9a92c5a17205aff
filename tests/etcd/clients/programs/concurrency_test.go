// Go's concurrency package and the Lock and Election services, against the servers at ETCD_ENDPOINTS.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/etcdserver/api/v3lock/v3lockpb"
)

var ctx = context.Background()

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// newSession opens a session on a client of its own.
func newSession(t *testing.T, ttl int) *concurrency.Session {
	endpoints := strings.FieldsFunc(os.Getenv("ETCD_ENDPOINTS"), func(r rune) bool { return r == ',' })
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(ttl)))
	t.Cleanup(func() { session.Close(); client.Close() })
	return session
}

func background(call func() error) chan error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return done
}

func waitForContenders(session *concurrency.Session, name string, count int64) {
	for {
		found, err := session.Client().Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && found.Count == count {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// writesAsOwner makes a write that is fenced by the mutex.
func writesAsOwner(session *concurrency.Session, mutex *concurrency.Mutex) bool {
	put := clientv3.OpPut("guarded-"+rand.Text(), "written")
	return must(session.Client().Txn(ctx).If(mutex.IsOwner()).Then(put).Commit()).Succeeded
}

func observed(values <-chan clientv3.GetResponse) string {
	return string((<-values).Kvs[0].Value)
}

func TestSessionOutlivesItsTTLAndEndsWhenRevoked(t *testing.T) {
	session, name := newSession(t, 5), rand.Text()
	mutex := concurrency.NewMutex(session, name)
	check(mutex.Lock(ctx))
	time.Sleep(7 * time.Second)
	expect(t, "owner after its TTL", writesAsOwner(session, mutex), true)
	must(session.Client().Revoke(ctx, session.Lease()))
	<-session.Done()
	expect(t, "owner after the revoke", writesAsOwner(session, mutex), false)
}

func TestMutexAndLockServiceProtectOneCounter(t *testing.T) {
	const workers, rounds = 8, 20
	name, counter, client := rand.Text(), rand.Text(), newSession(t, 60).Client()
	must(client.Put(ctx, counter, "0"))
	increment := func(key string) {
		token := must(client.Get(ctx, key)).Kvs[0].CreateRevision
		if last := must(client.Get(ctx, counter+"-token")).Kvs; len(last) > 0 {
			if must(strconv.ParseInt(string(last[0].Value), 10, 64)) >= token {
				t.Errorf("token %d came after %s", token, last[0].Value)
			}
		}
		must(client.Put(ctx, counter+"-token", fmt.Sprint(token)))
		value := must(strconv.Atoi(string(must(client.Get(ctx, counter)).Kvs[0].Value)))
		must(client.Put(ctx, counter, strconv.Itoa(value+1)))
	}
	var group sync.WaitGroup
	for worker := range workers {
		session := newSession(t, 60)
		mutex := concurrency.NewMutex(session, name)
		service := v3lockpb.NewLockClient(session.Client().ActiveConnection())
		request := &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())}
		viaService := worker%2 == 1
		group.Go(func() {
			for range rounds {
				if viaService {
					key := must(service.Lock(ctx, request)).Key
					increment(string(key))
					must(service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: key}))
				} else {
					check(mutex.Lock(ctx))
					increment(mutex.Key())
					check(mutex.Unlock(ctx))
				}
			}
		})
	}
	group.Wait()
	expect(t, "counter", string(must(client.Get(ctx, counter)).Kvs[0].Value), strconv.Itoa(workers*rounds))
}

func TestTryLock(t *testing.T) {
	name, session := rand.Text(), newSession(t, 60)
	first, second := concurrency.NewMutex(session, name), concurrency.NewMutex(newSession(t, 60), name)
	check(first.TryLock(ctx))
	expect(t, "while held", second.TryLock(ctx), concurrency.ErrLocked)
	expect(t, "again in the same session", concurrency.NewMutex(session, name).TryLock(ctx), nil)
	check(first.Unlock(ctx))
	expect(t, "after the unlock", second.TryLock(ctx), nil)
}

func TestIsOwnerFencesAHolderThatExpired(t *testing.T) {
	name, stalled, next := rand.Text(), newSession(t, 3), newSession(t, 60)
	first, second := concurrency.NewMutex(stalled, name), concurrency.NewMutex(next, name)
	check(first.Lock(ctx))
	stalled.Orphan()
	check(second.Lock(ctx))
	expect(t, "the old holder writes", writesAsOwner(stalled, first), false)
	expect(t, "the new holder writes", writesAsOwner(next, second), true)
}

func TestWaiterThatLostItsSessionDoesNotGetTheLock(t *testing.T) {
	name, waiting := rand.Text(), newSession(t, 60)
	holder := concurrency.NewMutex(newSession(t, 60), name)
	check(holder.Lock(ctx))
	done := background(func() error { return concurrency.NewMutex(waiting, name).Lock(ctx) })
	waitForContenders(waiting, name, 2)
	check(waiting.Close())
	check(holder.Unlock(ctx))
	expect(t, "the waiter", <-done, concurrency.ErrSessionExpired)
}

func TestCancelledLockCallLeavesTheQueue(t *testing.T) {
	name, holding, waiting := rand.Text(), newSession(t, 60), newSession(t, 60)
	holder := concurrency.NewMutex(holding, name)
	check(holder.Lock(ctx))
	service := v3lockpb.NewLockClient(waiting.Client().ActiveConnection())
	call, cancel := context.WithCancel(ctx)
	done := background(func() error {
		_, err := service.Lock(call, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(waiting.Lease())})
		return err
	})
	waitForContenders(holding, name, 2)
	cancel()
	expect(t, "the call fails", <-done != nil, true)
	waitForContenders(holding, name, 1)
	expect(t, "the holder writes", writesAsOwner(holding, holder), true)
}

func TestElectionAndObserve(t *testing.T) {
	name, session := rand.Text(), newSession(t, 60)
	first, second := concurrency.NewElection(session, name), concurrency.NewElection(newSession(t, 60), name)
	_, err := first.Leader(ctx)
	expect(t, "before any campaign", err, concurrency.ErrElectionNoLeader)
	values := concurrency.NewElection(newSession(t, 60), name).Observe(t.Context())
	check(first.Campaign(ctx, "first"))
	expect(t, "leader", observed(values), "first")
	elected := background(func() error { return second.Campaign(ctx, "second") })
	waitForContenders(session, name, 2)
	check(first.Proclaim(ctx, "still first"))
	expect(t, "leader", observed(values), "still first")
	expect(t, "campaigns that ended early", len(elected), 0)
	check(first.Resign(ctx))
	check(<-elected)
	expect(t, "leader", observed(values), "second")
	expect(t, "a proclamation after resigning", first.Proclaim(ctx, "late"), concurrency.ErrElectionNotLeader)
}

func TestElectionServiceQueuesWithElection(t *testing.T) {
	name, session := rand.Text(), newSession(t, 60)
	service := v3electionpb.NewElectionClient(session.Client().ActiveConnection())
	campaign := &v3electionpb.CampaignRequest{Name: []byte(name), Lease: int64(session.Lease()), Value: []byte("service")}
	leader := must(service.Campaign(ctx, campaign)).Leader
	stream := must(service.Observe(t.Context(), &v3electionpb.LeaderRequest{Name: []byte(name)}))
	expect(t, "leader", string(must(stream.Recv()).Kv.Value), "service")
	other := concurrency.NewElection(newSession(t, 60), name)
	elected := background(func() error { return other.Campaign(ctx, "library") })
	waitForContenders(session, name, 2)
	must(service.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: []byte("still")}))
	expect(t, "leader", string(must(stream.Recv()).Kv.Value), "still")
	expect(t, "campaigns that ended early", len(elected), 0)
	must(service.Resign(ctx, &v3electionpb.ResignRequest{Leader: leader}))
	check(<-elected)
	expect(t, "leader", string(must(stream.Recv()).Kv.Value), "library")
}

// The caller kills the cluster's leader when asked to, and answers with a line once there is another.
func TestHoldersAndWaitersSurviveTheLeader(t *testing.T) {
	const ttl, waiters = 10, 5
	name, office, session := rand.Text(), rand.Text(), newSession(t, ttl)
	holder, election := concurrency.NewMutex(session, name), concurrency.NewElection(session, office)
	check(holder.Lock(ctx))
	check(election.Campaign(ctx, "before"))
	// Each has a client of its own, so that some of their streams go to the node that is killed.
	var observers []<-chan clientv3.GetResponse
	turns := make(chan int, waiters)
	var results []chan error
	for place := 0; place < waiters; place++ {
		waiting, mine := newSession(t, ttl), place
		observers = append(observers, concurrency.NewElection(waiting, office).Observe(t.Context()))
		expect(t, "leader", observed(observers[place]), "before")
		results = append(results, background(func() error {
			mutex := concurrency.NewMutex(waiting, name)
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			turns <- mine
			return mutex.Unlock(ctx)
		}))
		waitForContenders(session, name, int64(place+2))
	}

	fmt.Println("kill the leader")
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	time.Sleep((ttl + 3) * time.Second)

	expect(t, "waiters that overtook the holder", len(turns), 0)
	expect(t, "the holder writes", writesAsOwner(session, holder), true)
	check(election.Proclaim(ctx, "after"))
	check(holder.Unlock(ctx))
	for place := range waiters {
		expect(t, "leader", observed(observers[place]), "after")
		check(<-results[place])
		expect(t, "the next holder", <-turns, place)
	}
}
