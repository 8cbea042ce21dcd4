package procs

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestChoice(t *testing.T) {
	const ms = time.Millisecond
	var c choice
	steps := func(n int, cpu time.Duration, preempted float64) bool {
		for range n {
			c.next(interval, usage{cpu, preempted})
		}
		return c.single
	}
	require.False(t, steps(100, 30*ms, 0), "nobody competes")
	require.False(t, steps(100, 130*ms, 500), "one is not enough")
	require.False(t, steps(patience-1, 30*ms, 500), "not for long")
	require.False(t, steps(1, 30*ms, 0))
	require.True(t, steps(patience, 30*ms, 500))
	require.True(t, steps(100, 80*ms, 500))
	require.False(t, steps(1, 95*ms, 500), "one is not enough any more")
	require.True(t, steps(patience, 30*ms, 500))
	require.False(t, steps(patience, 30*ms, 0), "the others have gone")

	// A late tick covers more time.
	c = choice{single: true}
	c.next(10*interval, usage{500 * ms, 10 * contention})
	require.True(t, c.single)
	require.Zero(t, c.votes)
}

func TestAdaptEnds(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		Adapt(ctx)
		close(done)
	}()
	cancel()
	select {
	case <-done:
	case <-time.After(20 * time.Second):
		t.Fatal("it goes on")
	}
	require.Equal(t, before, runtime.GOMAXPROCS(0))
}
