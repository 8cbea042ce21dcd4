package memory

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// TuneCollector adjusts Go's garbage collector after each of its cycles, for the rest of the
// process's life. The variables GOGC and GOMEMLIMIT each take precedence over the value that it
// would choose. A program calls it once.
//
// No fixed setting suits this program. Its live heap ranges from a few MiB to hundreds, so a high
// GOGC wastes memory and a low one wastes CPU time. A fixed memory limit makes the collector run
// continuously once the live heap reaches it.
func TuneCollector() {
	t := &tuner{
		container:   containerLimit(),
		setsPercent: os.Getenv("GOGC") == "",
		setsLimit:   os.Getenv("GOMEMLIMIT") == "",
	}
	t.adjust()
}

// tuner applies the collector's settings. Only one call of adjust runs at a time.
type tuner struct {
	container              int64 // bytes
	setsPercent, setsLimit bool

	// These are the values that were last applied. Applying a value stops all goroutines briefly, so
	// an unchanged value is not applied again.
	percent int
	limit   int64
}

// adjust applies the settings for the current heap, and schedules itself to run after the next
// cycle.
func (t *tuner) adjust() {
	h := readHeap()
	if percent := h.garbagePercent(); t.setsPercent && percent != t.percent {
		debug.SetGCPercent(percent)
		t.percent = percent
	}
	if limit := h.softLimit(t.container); t.setsLimit && limit != t.limit {
		debug.SetMemoryLimit(limit)
		t.limit = limit
	}
	// The next cycle frees this unreferenced object. It holds a pointer, because the runtime packs
	// tiny objects without pointers together, and would free it only with its neighbors.
	runtime.AddCleanup(new(*tuner), (*tuner).adjust, t)
}

// heap describes the process's memory after a cycle of the collector, in bytes.
type heap struct {
	live     int64 // the objects that the cycle found reachable
	scanned  int64 // the memory with pointers, which each cycle has to read
	overhead int64 // stacks, fragmentation, and the runtime's own data, which no cycle frees
}

func readHeap() heap {
	return heap{
		live:    sum("/gc/heap/live:bytes"),
		scanned: sum("/gc/scan/total:bytes"),
		overhead: sum("/memory/classes/total:bytes") -
			sum("/memory/classes/heap/objects:bytes", "/memory/classes/heap/free:bytes", "/memory/classes/heap/released:bytes"),
	}
}

// sum returns the sum of the runtime's metrics with the given names.
func sum(names ...string) (total int64) {
	samples := make([]metrics.Sample, len(names))
	for i, name := range names {
		samples[i].Name = name
	}
	metrics.Read(samples)
	for _, s := range samples {
		total += int64(s.Value.Uint64())
	}
	return total
}

const (
	// usualGarbage is the garbage that may accumulate between two cycles, unless the heap is tiny or
	// large. With less, the fixed cost of each cycle slows down small requests.
	usualGarbage = 24 << 20
	// minGarbage is the garbage that may accumulate even in a nearly full container.
	minGarbage = 8 << 20

	minPercent = 25
	maxPercent = 300
)

// garbagePercent returns the value of GOGC. Most of a large heap consists of buffers and cached
// blocks, which have no pointers and cost a cycle almost nothing. The garbage therefore grows with
// the scanned memory rather than with the live heap, which keeps the collector's share of the CPU
// time constant.
func (h heap) garbagePercent() int {
	garbage := max(usualGarbage, h.scanned)
	percent := 100 * garbage / max(h.live, 1)
	return int(min(max(percent, minPercent), maxPercent))
}

// softLimit returns the value of GOMEMLIMIT for a container of the given size. It leaves a quarter
// of the container to the program's code, the sockets, and the page cache. If the live heap does not
// fit, the limit rises with it, because a collector that ran continuously would free nothing.
func (h heap) softLimit(container int64) int64 {
	if container == unlimited {
		return unlimited
	}
	needed := h.live + h.overhead + max(minGarbage, h.live/10)
	return max(container/4*3, needed)
}
