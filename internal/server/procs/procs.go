// Package procs saves CPU time that the Go runtime spends on waking threads.
//
// The runtime spreads its work over all processors. While other programs keep these busy,
// as several nodes and a registry on one machine do, that gains nothing, and costs a
// process an eighth of its CPU time.
package procs

import (
	"context"
	"os"
	"runtime"
	"time"
)

// usage is what a process has used so far.
type usage struct {
	cpu       time.Duration
	preempted float64 // how often another thread took its processor
}

const (
	interval = 100 * time.Millisecond
	// Preemptions in an interval that show that others compete for the processors.
	contention = 20
	// So many intervals in a row must agree before the number of processors changes.
	patience = 3
	// Shares of one processor: a process that uses less than enough can do with one, and
	// one that uses more than tooMuch gets all of them immediately.
	enough, tooMuch = 0.7, 0.85
)

// Adapt runs Go code on one processor while that is enough and others compete for them.
// It returns when the context ends, or immediately if GOMAXPROCS is set or the system does
// not tell the usage.
func Adapt(ctx context.Context) {
	before, ok := read()
	if !ok || os.Getenv("GOMAXPROCS") != "" || runtime.GOMAXPROCS(0) == 1 {
		return
	}
	defer runtime.SetDefaultGOMAXPROCS()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var c choice
	last := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := time.Now()
		after, _ := read()
		was := c.single
		c.next(now.Sub(last), usage{after.cpu - before.cpu, after.preempted - before.preempted})
		last, before = now, after
		switch {
		case c.single && !was:
			runtime.GOMAXPROCS(1)
		case was && !c.single:
			runtime.SetDefaultGOMAXPROCS()
		}
	}
}

// choice is the decision for one processor or all.
type choice struct {
	single bool
	votes  int // intervals in a row that were in favor of a change
}

// next takes what the process has used since the last call.
func (c *choice) next(elapsed time.Duration, used usage) {
	share := float64(used.cpu) / float64(elapsed)
	contended := used.preempted >= contention*float64(elapsed)/float64(interval)
	switch {
	case c.single && share > tooMuch:
		c.votes = patience
	case c.single && !contended, !c.single && contended && share < enough:
		c.votes++
	default:
		c.votes = 0
	}
	if c.votes >= patience {
		c.single, c.votes = !c.single, 0
	}
}
