// Package memory fits the process's memory use to its work and to its container. Scale shrinks the
// default sizes of buffers and caches in a small container, Spare lets caches grow in a large one,
// and TuneCollector limits the garbage in the heap.
package memory

import (
	"math"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// unlimited is the value that stands for "no memory limit".
const unlimited = math.MaxInt64

// initialLimit returns the memory limit at the first call. Buffers are sized once, so they must all
// see the same limit.
var initialLimit = sync.OnceValue(func() int64 {
	limit, _ := readLimit()
	return limit
})

const (
	// fullSize is the smallest container that holds all buffers and caches at their default sizes.
	fullSize = 1 << 30
	// minSize is the container size below which Scale does not shrink a default any further,
	// because each buffer pool must still hold the largest single buffer.
	minSize = 256 << 20
)

// Scale reduces a default limit, given in bytes or in buffers, to suit a small container. If the
// process's container has at least 1 GiB of memory, Scale returns limit unchanged. Otherwise, it
// reduces limit in proportion to that memory, but never below a quarter, and rounds the result up.
func Scale(limit int64) int64 { return scale(limit, initialLimit()) }

func scale(limit, container int64) int64 {
	container = min(max(container, minSize), fullSize)
	return (limit*container + fullSize - 1) / fullSize
}

// Spare returns the bytes by which caches of the given total size may grow. They then take a third
// of the physical memory or of the container's limit, whichever is lower.
func Spare(caches int64) int64 {
	physical, _ := memlimit.FromSystem() // If it is unknown, it is 0, and no cache grows.
	addressable := int64(min(physical, math.MaxInt))
	return spare(caches, addressable, initialLimit())
}

func spare(caches, physical, container int64) int64 {
	return max(min(physical, container)/3-caches, 0)
}
