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
	Ops   string        // any of: create open read write alloc sync rename remove
	Match string        // a regular expression for the affected paths; empty matches all
	Errno syscall.Errno // the error to inject; if it is 0, the operation is only delayed
	Share int           // percentage of operations that fail; 0 means all
	Once  bool
	Short bool          // a failing write first writes part of its data
	Delay time.Duration // how long each affected operation waits; the wait ends early if the fault ends
	Below int64         // only reads that start below this offset fail, as with bad sectors; 0: all
}

// faults injects the active fault into operations.
type faults struct {
	mu     sync.Mutex
	now    fault
	match  *regexp.Regexp
	struck int
	ended  chan struct{} // closed when the next fault replaces this one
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

// strike returns the error to inject into an operation, and whether the operation should partly
// succeed first.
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
