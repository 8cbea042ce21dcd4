//go:build unix

package procs

import (
	"syscall"
	"time"
)

func read() (usage, bool) {
	var r syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &r)
	return usage{time.Duration(r.Utime.Nano() + r.Stime.Nano()), float64(r.Nivcsw)}, err == nil
}
