// Package memory fits the process's memory use to its work and to its container. Scale shrinks the
// default sizes of buffers and caches in a small container, and TuneCollector limits the garbage in
// the heap.
package memory

import (
	"math"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// unlimited is the value that stands for "no memory limit".
const unlimited = math.MaxInt64

// containerLimit returns the memory limit of the process's cgroup in bytes, as it was at the first
// call. A limit that cannot be read counts as unlimited.
var containerLimit = sync.OnceValue(func() int64 {
	limit, err := memlimit.FromCgroup()
	if err != nil {
		return unlimited
	}
	return int64(min(limit, unlimited))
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
func Scale(limit int64) int64 { return scale(limit, containerLimit()) }

func scale(limit, container int64) int64 {
	container = min(max(container, minSize), fullSize)
	return (limit*container + fullSize - 1) / fullSize
}
