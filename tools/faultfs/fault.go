package main

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"
)

// fault says what fails.
type fault struct {
	Ops   string        // of: create open read write alloc sync rename remove
	Match string        // a regular expression of the paths; empty: all
	Errno syscall.Errno // 0: it only takes longer
	Share int           // percent of the operations; 0: all
	Once  bool
	Short bool          // a write writes a part of it first
	Delay time.Duration // that each takes, unless the fault ends first
	Below int64         // only reads that start below this offset fail, as with bad sectors; 0: all
}

// faults strikes operations.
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
	f.now, f.match, f.struck, f.ended = now, regexp.MustCompile(now.Match), 0, make(chan struct{})
}

// strike returns how an operation fails, and whether it does a part first.
func (f *faults) strike(op, path string) (errno syscall.Errno, short bool) {
	return f.strikeAt(op, path, 0)
}

// strikeAt is strike for an operation at an offset.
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
