// Package memory fits the process's memory use to its work and to its container. Scale shrinks the
// default sizes of buffers and caches in a small container, Spare lets caches grow in a large one,
// and TuneCollector limits the garbage in the heap.
package memory

import (
	"fmt"
	"io/fs"
	"math"
	"os"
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

// ScaleToMachine is like Scale, but also reduces the limit if the physical memory is small.
func ScaleToMachine(limit int64) int64 {
	return scale(limit, min(initialLimit(), physicalMemory(os.DirFS("/"))))
}

// physicalMemory returns the machine's memory in bytes, or unlimited if it is unknown. It prefers
// /proc/meminfo, because in LXC, the system call reports the memory of the host.
func physicalMemory(root fs.FS) int64 {
	info, _ := fs.ReadFile(root, "proc/meminfo") // Other systems have no such file.
	var kib int64
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kib); err == nil {
		return kib << 10
	}
	if total, err := memlimit.FromSystem(); err == nil {
		return int64(min(total, unlimited))
	}
	return unlimited
}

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
