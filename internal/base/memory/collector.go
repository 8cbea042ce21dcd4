package memory

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// TuneCollector adjusts the GOGC and GOMEMLIMIT settings of Go's garbage collector after each
// collection cycle, for the rest of the process's life. It leaves a setting alone if the
// environment variable of that name is set. Unless GOGC is set, it also returns free memory to the
// system after each burst of work. A program calls TuneCollector once.
//
// No fixed setting suits this program. Its live heap ranges from a few MiB to hundreds, so a high
// GOGC wastes memory and a low one wastes CPU time. A fixed memory limit makes the collector run
// continuously once the live heap reaches it.
func TuneCollector() {
	t := &tuner{
		container:   initialLimit(),
		setsPercent: os.Getenv("GOGC") == "",
		setsLimit:   os.Getenv("GOMEMLIMIT") == "",
	}
	t.adjust()
	if t.setsPercent {
		go releaseWhenIdle()
	}
	if t.setsLimit {
		go t.followContainer()
	}
}

// rereadInterval is how often the container's limit is read. Kubernetes and systemd can change it
// while the process runs. Tests shorten the interval.
var rereadInterval = 15 * time.Second

// followContainer applies each change of the container's limit. It never returns.
func (t *tuner) followContainer() {
	for range time.Tick(rereadInterval) {
		limit, ok := readLimit()
		t.mu.Lock()
		if ok && limit != t.container {
			t.container = limit
			t.apply()
		}
		t.mu.Unlock()
	}
}

// containerWithGOGC caps the container size that the tuner assumes if the environment sets GOGC.
// The cap ensures that there is a memory limit even outside a container. With GOGC=off and no
// memory limit, the collector would never run.
const containerWithGOGC = 384 << 20

// tuner applies the collector's settings.
type tuner struct {
	setsPercent, setsLimit bool

	mu        sync.Mutex
	container int64 // the container's memory limit in bytes, or unlimited
	// percent and limit are the values of GOGC and GOMEMLIMIT that were last applied. Applying a
	// value stops all goroutines briefly, so an unchanged value is not applied again.
	percent int
	limit   int64
}

// adjust applies the settings for the current heap, and schedules itself to run after the next
// cycle.
func (t *tuner) adjust() {
	t.mu.Lock()
	t.apply()
	t.mu.Unlock()
	// Allocate an unreferenced object with a cleanup, so that adjust is called again after the next
	// collection cycle. The object is a pointer, because the runtime packs tiny pointer-free
	// objects into shared blocks, which could delay the cleanup indefinitely.
	runtime.AddCleanup(new(*tuner), (*tuner).adjust, t)
}

// apply sets GOGC and GOMEMLIMIT for the current heap. The caller holds t.mu.
func (t *tuner) apply() {
	h := readHeap()
	if percent := h.garbagePercent(); t.setsPercent && percent != t.percent {
		debug.SetGCPercent(percent)
		t.percent = percent
	}
	container := t.container
	if !t.setsPercent {
		container = min(container, containerWithGOGC)
	}
	if limit := h.softLimit(container); t.setsLimit && limit != t.limit {
		debug.SetMemoryLimit(limit)
		t.limit = limit
	}
}

// heap describes the process's memory after a cycle of the collector, in bytes.
type heap struct {
	live     int64 // the objects that the cycle found reachable
	scanned  int64 // the memory with pointers, which each cycle has to read
	stacks   int64 // the used part of the goroutines' stacks
	overhead int64 // stacks, fragmentation, and the runtime's own data, which no cycle frees
}

func readHeap() heap {
	return heap{
		live:    sum("/gc/heap/live:bytes"),
		scanned: sum("/gc/scan/total:bytes"),
		stacks:  sum("/gc/scan/stack:bytes"),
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
	// usualGarbage is how many bytes of garbage may normally accumulate between two collection
	// cycles. A lower value would cause more cycles, whose fixed cost slows down small requests.
	// The actual amount is lower for a tiny heap and higher for a large one (see garbagePercent).
	usualGarbage = 16 << 20
	// minGarbage is how many bytes of garbage may accumulate between two collection cycles even in
	// a nearly full container.
	minGarbage = 8 << 20

	minPercent = 25
	maxPercent = 300
)

// garbagePercent returns the GOGC value to use for this heap. The cost of a collection cycle
// depends on the memory that it has to scan for pointers. Allowing garbage in proportion to that
// memory therefore keeps the collector's share of the CPU time constant. The live heap would be a
// poor measure, because most of a large heap is buffers and cached blocks, which have no pointers.
func (h heap) garbagePercent() int {
	garbage := max(usualGarbage, h.scanned/2)
	percent := 100 * garbage / max(h.live+h.stacks, 1) // The runtime applies GOGC to this sum.
	return int(min(max(percent, minPercent), maxPercent))
}

// softLimit returns the GOMEMLIMIT value to use in a container of the given size. That is normally
// three quarters of the container, which leaves the rest to the program's code, the sockets, and
// the page cache. If the live heap needs more, softLimit returns a higher value, because a limit
// that is too low would make the collector run continuously without freeing anything.
func (h heap) softLimit(container int64) int64 {
	if container == unlimited {
		return unlimited
	}
	needed := h.live + h.overhead + max(minGarbage, h.live/10)
	return max(container/4*3, needed)
}
