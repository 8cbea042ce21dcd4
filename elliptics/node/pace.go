package node

import (
	"sync/atomic"
	"time"
)

const (
	// paceRate is the minimum transfer rate of an external client while others wait for memory, in
	// bytes per second. paceGrace is how long such a client may pause. While no request waits for
	// memory, only the much longer timeouts apply.
	paceRate  = 256 << 10
	paceGrace = 250 * time.Millisecond
)

// pace is a token bucket that detects whether a client sends or receives too slowly. It counts only
// the time that the node spends waiting for the client.
type pace struct {
	due    atomic.Int64  // deadline (see clock); 0 while not waiting for the client
	budget time.Duration // remaining waiting time; only used by the waiting goroutine
}

var processStart = time.Now()

// clock returns a monotonic time in nanoseconds.
func clock() int64 { return int64(time.Since(processStart)) + 1 }

// reset restores the remaining waiting time to its maximum, paceGrace.
func (p *pace) reset() { p.budget = paceGrace }

// resume starts the clock, because the node begins to wait for the client.
func (p *pace) resume() { p.due.Store(clock() + int64(p.budget)) }

// pause stops the clock, and adds waiting time to the budget for the n bytes that the client has
// transferred.
func (p *pace) pause(n int) {
	p.budget = max(time.Duration(p.due.Load()-clock()), -paceGrace)
	p.budget = min(p.budget+time.Duration(n)*time.Second/paceRate, paceGrace)
	p.due.Store(0)
}

// late reports whether the node is waiting for the client and the allowed waiting time is used up.
func (p *pace) late() bool {
	due := p.due.Load()
	return due != 0 && clock() > due
}
