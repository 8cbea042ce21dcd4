package main

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"
)

// fault describes which operations fail, and how.
type fault struct {
	Ops   string        // the affected operations, separated by spaces: create open read write alloc sync rename remove
	Match string        // a regular expression for the affected paths; empty matches all
	Errno syscall.Errno // the error to inject; if it is 0, the operation is only delayed
	Share int           // percentage of operations that fail; 0 means all
	Once  bool
	Short bool          // if true, a failing write first writes part of its data
	Delay time.Duration // how long each affected operation waits; the wait ends early if the fault ends
	// Below, if not 0, limits the failing reads to those that start below this file offset, which
	// simulates bad sectors.
	Below int64
}

// faults holds the active fault, and decides which file system operations it affects.
type faults struct {
	mu     sync.Mutex
	now    fault
	match  *regexp.Regexp
	struck int
	ended  chan struct{} // closed when the active fault is replaced, which ends its delays
}

func (f *faults) set(now fault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended != nil {
		close(f.ended)
	}
	f.now = now
	f.match = regexp.MustCompile(now.Match)
	f.struck = 0
	f.ended = make(chan struct{})
}

// strike applies the active fault to an operation. It waits for the fault's delay, and returns the
// error to inject, or 0 if the operation should succeed. If short is true, the operation should
// partly succeed before it fails.
func (f *faults) strike(op, path string) (errno syscall.Errno, short bool) {
	return f.strikeAt(op, path, 0)
}

// strikeAt is like strike, for an operation at an offset.
func (f *faults) strikeAt(op, path string, offset int64) (errno syscall.Errno, short bool) {
	f.mu.Lock()
	now, ended := f.now, f.ended
	hit := strings.Contains(" "+now.Ops+" ", " "+op+" ") && f.match.MatchString(path) && (now.Below == 0 || offset < now.Below) &&
		(now.Share == 0 || rand.IntN(100) < now.Share) && (!now.Once || f.struck == 0)
	if hit {
		f.struck++
	}
	f.mu.Unlock()
	if !hit {
		return 0, false
	}
	select {
	case <-time.After(now.Delay):
	case <-ended:
	}
	return now.Errno, now.Short
}
