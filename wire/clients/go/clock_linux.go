package raftlock

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBoottime = 7

// uptime reads a clock that keeps counting while the machine is suspended. Go's monotonic clock does not.
func uptime() time.Duration {
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	if errno != 0 {
		panic("raftlock: cannot read CLOCK_BOOTTIME: " + errno.Error())
	}
	return time.Duration(now.Nano())
}
