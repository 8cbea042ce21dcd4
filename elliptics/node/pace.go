package node

import (
	"sync/atomic"
	"time"
)

const (
	// paceRate is the minimum transfer rate of an external client, in bytes per second, and
	// paceGrace is how long the client may pause. The node enforces both only while another request
	// is waiting for memory. At other times, only the much longer receiveTimeout and sendTimeout
	// apply.
	paceRate  = 256 << 10
	paceGrace = 250 * time.Millisecond
)

// pace is a token bucket that detects whether a client sends or receives too slowly. It counts only
// the time that the node spends waiting for the client.
type pace struct {
	due    atomic.Int64  // when the client becomes too slow, as a value of clock; 0 while not waiting for it
	budget time.Duration // how much longer the client may keep the node waiting; used only by the waiting goroutine
}

var processStart = time.Now()

// clock returns a monotonic time in nanoseconds. The result is never 0, so 0 can mean "not set".
func clock() int64 { return int64(time.Since(processStart)) + 1 }

// reset restores the remaining waiting time to its maximum, paceGrace.
func (p *pace) reset() { p.budget = paceGrace }

// resume starts counting down the client's remaining waiting time. It is called when the node
// begins to wait for the client.
func (p *pace) resume() { p.due.Store(clock() + int64(p.budget)) }

// pause stops the countdown, and credits the client for transferring n bytes. The client earns one
// more second of waiting time for every paceRate bytes, but can save up at most paceGrace.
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
