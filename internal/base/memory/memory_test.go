package memory

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestScale(t *testing.T) {
	require.EqualValues(t, 128<<20, scale(128<<20, unlimited))
	require.EqualValues(t, 128<<20, scale(128<<20, 1<<30))
	require.EqualValues(t, 64<<20, scale(128<<20, 512<<20))
	require.EqualValues(t, 32<<20, scale(128<<20, 256<<20))
	require.EqualValues(t, 32<<20, scale(128<<20, 64<<20))
	require.EqualValues(t, 1, scale(3, 256<<20), "a number of buffers never becomes 0")
}

func TestPhysicalMemory(t *testing.T) {
	small := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal:         524288 kB\nMemFree:           1024 kB\n")}}
	require.EqualValues(t, 8, scale(16, physicalMemory(small)))
	require.Positive(t, physicalMemory(fstest.MapFS{}), "the file is missing")
}

func TestSpare(t *testing.T) {
	require.EqualValues(t, 704<<20, spare(320<<20, 3<<30, unlimited))
	require.EqualValues(t, 704<<20, spare(320<<20, 64<<30, 3<<30))
	require.Zero(t, spare(320<<20, 512<<20, unlimited), "caches never shrink")
	require.Zero(t, spare(320<<20, 0, unlimited), "the physical memory is unknown")
}

func TestGarbageFollowsTheCostOfACycle(t *testing.T) {
	garbage := func(h heap) int64 { return (h.live + h.stacks) * int64(h.garbagePercent()) / 100 }
	require.EqualValues(t, 6<<20, garbage(heap{live: 2 << 20, scanned: 1 << 20}), "a tiny heap")
	require.EqualValues(t, usualGarbage, garbage(heap{live: 32 << 20, scanned: 8 << 20}), "a full cache")
	require.EqualValues(t, 100<<20, garbage(heap{live: 400 << 20, scanned: 8 << 20}), "many buffers")
	require.EqualValues(t, 200<<20, garbage(heap{live: 400 << 20, scanned: 400 << 20}), "many pointers")
	require.EqualValues(t, 25<<20, garbage(heap{live: 70 << 20, stacks: 30 << 20, scanned: 50 << 20}), "many connections")
}

func TestMemoryIsReleasedOnceAfterEachBurst(t *testing.T) {
	var b bursts
	var allocated int64
	after := func(kib int64) bool {
		allocated += kib << 10
		return b.hasEnded(allocated)
	}
	require.False(t, after(8000), "the start")
	require.True(t, after(100))
	require.False(t, after(100), "still idle")
	require.False(t, after(2000), "a few requests")
	require.False(t, after(100), "too little to release")
	require.False(t, after(50_000), "a burst")
	require.False(t, after(2000), "a steady load")
	require.True(t, after(100))
	require.False(t, after(0))
}

// inOwnProcess runs the current test again in a new process, because the collector's settings are
// global. It returns true in that process.
func inOwnProcess(t *testing.T, env ...string) bool {
	t.Helper()
	const marker = "MEMORY_TEST_CHILD"
	if os.Getenv(marker) != "" {
		return true
	}
	program, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), program, "-test.v", "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), marker+"=1", "GOGC=", "GOMEMLIMIT=")
	cmd.Env = append(cmd.Env, env...)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS: "+t.Name())
	return false
}

var sink []byte

func finishedCycles() int64 { return sum("/gc/cycles/total:gc-cycles") }

// churn allocates garbage, and returns the number of cycles that finished meanwhile.
func churn(bytes int) int64 {
	const size = 32 << 10
	before := finishedCycles()
	for range bytes / size {
		sink = make([]byte, size)
		runtime.Gosched() // With one processor, the tuner would otherwise wait for preemption.
	}
	return finishedCycles() - before
}

// requireCollected checks that allocating garbage starts a cycle, which may finish only later.
func requireCollected(t *testing.T, bytes int) {
	t.Helper()
	before := finishedCycles()
	churn(bytes)
	require.Eventually(t, func() bool { return finishedCycles() > before }, time.Minute, time.Millisecond)
}

func TestCollectorPausesWhenTheHeapExceedsTheContainer(t *testing.T) {
	if !inOwnProcess(t) {
		return
	}
	readLimit = func() (int64, bool) { return 64 << 20, true }
	TuneCollector()
	require.EqualValues(t, 48<<20, debug.SetMemoryLimit(-1))

	live := make([]byte, 100<<20)
	require.Eventually(t, func() bool {
		runtime.GC()
		return debug.SetMemoryLimit(-1) > int64(len(live))
	}, time.Minute, time.Millisecond, "the limit rises above the live heap")
	const garbage = 500 << 20
	require.Less(t, churn(garbage), int64(garbage/(1<<20)), "cycles")
	runtime.KeepAlive(live)

	require.Eventually(t, func() bool {
		runtime.GC()
		return debug.SetMemoryLimit(-1) == 48<<20
	}, time.Minute, time.Millisecond, "the limit returns after the heap has shrunk")
}

func TestEnvironmentTakesPrecedence(t *testing.T) {
	if !inOwnProcess(t, "GOGC=77", "GOMEMLIMIT=333MiB") {
		return
	}
	readLimit = func() (int64, bool) { return 64 << 20, true }
	TuneCollector()
	requireCollected(t, 50<<20)
	require.EqualValues(t, 333<<20, debug.SetMemoryLimit(-1))
	require.Equal(t, 77, debug.SetGCPercent(100))
}

func TestGarbageIsCollectedWithGOGCOff(t *testing.T) {
	if !inOwnProcess(t, "GOGC=off") {
		return
	}
	readLimit = func() (int64, bool) { return unlimited, true }
	TuneCollector()
	requireCollected(t, containerWithGOGC)
}

func TestCollectorFollowsAResizedContainer(t *testing.T) {
	if !inOwnProcess(t) {
		return
	}
	var container atomic.Int64
	container.Store(4 << 30)
	readLimit = func() (int64, bool) { return container.Load(), true }
	rereadInterval = time.Millisecond
	TuneCollector()
	for size, want := range map[int64]int64{256 << 20: 192 << 20, 8 << 30: 6 << 30, unlimited: unlimited} {
		container.Store(size)
		require.Eventually(t, func() bool { return debug.SetMemoryLimit(-1) == want }, time.Minute, time.Millisecond)
	}
}

func TestHighLimitIsTheLowestOfAllAncestors(t *testing.T) {
	root := fstest.MapFS{
		"sys/fs/cgroup/memory.high":               {Data: []byte("900\n")},
		"sys/fs/cgroup/slice/memory.high":         {Data: []byte("500\n")},
		"sys/fs/cgroup/slice/service/memory.high": {Data: []byte("max\n")},
	}
	for groups, want := range map[string]int64{
		"1:cpu:/other\n0::/slice/service\n": 500,
		"0::/\n":                            900,
		"0::/../outside\n":                  unlimited,
		"4:memory:/slice\n":                 unlimited,
	} {
		root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte(groups)}
		require.Equal(t, want, highLimit(root), groups)
	}
}
