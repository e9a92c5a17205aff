//go:build !linux

package raftlock

import (
	"sync"
	"time"
)

// suspendMin is how far the wall clock must jump ahead of the monotonic one to count as a suspend.
const suspendMin = 50 * time.Millisecond

var clock = struct {
	sync.Mutex
	read    time.Time
	elapsed time.Duration
}{read: time.Now()}

// uptime reads a clock that keeps counting while the machine is suspended. Only the wall clock
// shows a suspend here, so setting it forward also ends leases early, which is safe.
func uptime() time.Duration {
	clock.Lock()
	defer clock.Unlock()
	now := time.Now()
	step := now.Sub(clock.read)
	if wall := now.Round(0).Sub(clock.read.Round(0)); wall > step+suspendMin {
		step = wall
	}
	clock.read = now
	clock.elapsed += step
	return clock.elapsed
}
