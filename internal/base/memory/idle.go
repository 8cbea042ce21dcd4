package memory

import (
	"runtime"
	"runtime/debug"
	"time"
)

const (
	idleInterval = 5 * time.Second
	// idleAllocation is how many bytes an idle process may allocate in one interval, as for probes
	// and metrics.
	idleAllocation = 1 << 20
	// burstAllocation is how many bytes of work make another release worthwhile.
	burstAllocation = 16 << 20
	// maxIdleScan is the scannable heap above which two extra cycles cost too much.
	maxIdleScan = 64 << 20
)

// releaseWhenIdle returns the garbage and the pooled buffers of a burst to the system. Without it,
// an idle process collects only every two minutes, and keeps the heap's headroom. It never returns.
func releaseWhenIdle() {
	var b bursts
	for range time.Tick(idleInterval) {
		if b.hasEnded(sum("/gc/heap/allocs:bytes")) && readHeap().scanned < maxIdleScan {
			runtime.GC() // A sync.Pool needs two cycles to drop its buffers.
			debug.FreeOSMemory()
		}
	}
}

// bursts follows the total number of bytes that the process has allocated.
type bursts struct {
	previous int64 // at the end of the previous interval
	ended    int64 // at the end of the previous burst
}

// hasEnded takes the total after an interval, and reports whether that was the first idle interval
// after a burst. The start of the process counts as a burst.
func (b *bursts) hasEnded(allocated int64) bool {
	isIdle := allocated-b.previous < idleAllocation
	hasWorked := b.ended == 0 || allocated-b.ended >= burstAllocation
	b.previous = allocated
	if !isIdle || !hasWorked {
		return false
	}
	b.ended = allocated
	return true
}
