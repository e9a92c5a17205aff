// The load generator of `python -m bench etcd`. Except in raftlock.go, it uses etcd's own client
// and does not know which system answers. Every line on stdout is JSON, and the last one is the result.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

const (
	callTimeout   = 20 * time.Second
	sessionTTL    = 60
	violationsMax = 20
)

var (
	endpoints   = flag.String("endpoints", "", "HOST:PORT,... (required)")
	load        = flag.String("load", "", "mutex, service, raftlock, probe or expiry")
	clients     = flag.Int("clients", 64, "clients, each with a session of its own")
	connections = flag.Int("connections", 64, "connections to each node, which the clients share")
	names       = flag.Int("names", 64, "locks, which the clients share")
	leases      = flag.Int("leases", 30000, "leases that end together")
	fill        = flag.Duration("fill", 0, "time in which to grant the leases (0: from a trial)")

	// Runs on one cluster must not meet each other's keys.
	prefix = fmt.Sprintf("bench/%x/", time.Now().UnixNano())
)

// Findings collects what went wrong. Every result has these fields.
type Findings struct {
	mu         sync.Mutex
	Errors     map[string]int `json:"errors"`
	Violations []string       `json:"violations"`
}

func newFindings() *Findings {
	return &Findings{Errors: map[string]int{}, Violations: []string{}}
}

func (f *Findings) failed(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.Errors[err.Error()]++
}

func (f *Findings) violated(format string, values ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.Violations) < violationsMax {
		f.Violations = append(f.Violations, fmt.Sprintf(format, values...))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// connect returns a client that sends its calls to all nodes in turn, as etcd's client does by default.
func connect() *clientv3.Client {
	return must(clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(*endpoints, ","),
		DialTimeout: callTimeout,
		Logger:      zap.NewNop(),
	}))
}

// sessions opens one session for each client.
func sessions() []*concurrency.Session {
	shared := make([]*clientv3.Client, min(*connections, *clients))
	for i := range shared {
		shared[i] = connect()
	}
	opened := make([]*concurrency.Session, *clients)
	together(*clients, func(i int) {
		opened[i] = must(concurrency.NewSession(shared[i%len(shared)], concurrency.WithTTL(sessionTTL)))
	})
	return opened
}

// together runs work(0) to work(count-1) concurrently, and waits for them.
func together(count int, work func(int)) {
	var group sync.WaitGroup
	for i := 0; i < count; i++ {
		group.Add(1)
		go func(i int) {
			defer group.Done()
			work(i)
		}(i)
	}
	group.Wait()
}

func secondsOn(clock int32) float64 {
	var spec unix.Timespec
	must(0, unix.ClockGettime(clock, &spec))
	return float64(spec.Nano()) / 1e9
}

// now reads the clock of Python's time.monotonic.
func now() float64 {
	return secondsOn(unix.CLOCK_MONOTONIC)
}

// mark says that a measurement begins or ends, by printing the CPU time of this process.
func mark() {
	say(secondsOn(unix.CLOCK_PROCESS_CPUTIME_ID))
}

func say(value any) {
	must(os.Stdout.Write(append(must(json.Marshal(value)), '\n')))
}

// untilStdinCloses blocks until the benchmark ends the load.
func untilStdinCloses() {
	must(io.Copy(io.Discard, os.Stdin))
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *endpoints == "" {
		log.Fatal("-endpoints is required")
	}
	switch *load {
	case "mutex":
		say(closedLoop(withEtcd(byMutex)))
	case "service":
		say(closedLoop(withEtcd(byService)))
	case "raftlock":
		say(closedLoop(withRaftlock()))
	case "probe":
		say(probe())
	case "expiry":
		say(expiry())
	default:
		log.Fatalf("-load: unknown load %q", *load)
	}
}
