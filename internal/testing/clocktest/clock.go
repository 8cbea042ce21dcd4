// Package clocktest lets weeks pass in a test of a whole server.
//
// It steps the wall clock and the monotonic clock of the process, so each timer that has become due
// fires once. Prefer testing/synctest for anything smaller. A whole server cannot use that package,
// because it has sockets, and because polling through every second of three months takes hours.
package clocktest

import (
	"os"
	"os/exec"
	"runtime/metrics"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const childVariable = "CLOCKTEST_CHILD"

// offset is the number of seconds that both clocks are ahead.
var offset atomic.Int64

// wallError is the number of seconds that the wall clock is ahead in addition to offset.
var wallError atomic.Int64

// Test runs f, which may call Advance, in a child process. That keeps other tests and the timeout
// of "go test" on the real clock. t must be a top-level test, and is skipped except on linux/amd64.
func Test(t *testing.T, f func(*testing.T)) {
	if !isSupported {
		t.Skip("the clock can be stepped only on linux/amd64")
	}
	if os.Getenv(childVariable) != "" {
		require.True(t, hookClock(), "the kernel provides no vDSO")
		f(t)
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1")
	out, err := child.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// Advance steps the clocks by each duration in turn, in whole seconds. Before and after each step,
// it waits until all other goroutines are blocked, so that no step times out work in progress.
func Advance(t *testing.T, steps ...time.Duration) {
	waitUntilIdle(t)
	for _, step := range steps {
		offset.Add(int64(step / time.Second))
		// The runtime may sleep in its network poller until the next timer's former time. A new
		// pipe wakes it.
		r, w, err := os.Pipe()
		require.NoError(t, err)
		waitUntilIdle(t)
		require.NoError(t, r.Close())
		require.NoError(t, w.Close())
	}
}

// SetError makes the wall clock wrong by the given duration, or corrects it with 0. Like a step by
// NTP, it does not affect the monotonic clock.
func SetError(t *testing.T, ahead time.Duration) {
	waitUntilIdle(t)
	wallError.Store(int64(ahead / time.Second))
}

func waitUntilIdle(t *testing.T) {
	states := []metrics.Sample{
		{Name: "/sched/goroutines/running:goroutines"},
		{Name: "/sched/goroutines/runnable:goroutines"},
		{Name: "/sched/goroutines/not-in-go:goroutines"},
	}
	deadline := time.Now().Add(5 * time.Minute)
	for idleSamples := 0; idleSamples < 3; {
		time.Sleep(time.Millisecond)
		metrics.Read(states)
		var busy uint64
		for _, state := range states {
			busy += state.Value.Uint64()
		}
		idleSamples++
		if busy > 1 {
			idleSamples = 0
		}
		require.True(t, time.Now().Before(deadline), "%d goroutines stay busy", busy)
	}
}
