package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// failovers measures how long a client of a Raft follower waits when the leader gets a signal.
type failovers struct {
	binary, dir     string
	members, rounds int
}

// The client sends requests from beforeSignal before the signal until afterSignal after it.
const beforeSignal, afterSignal = time.Second, 4 * time.Second

var failoverSignals = []struct {
	name   string
	signal syscall.Signal
}{{"SIGTERM", syscall.SIGTERM}, {"SIGKILL", syscall.SIGKILL}, {"SIGSTOP", syscall.SIGSTOP}}

func runFailovers(ctx context.Context, o options, c comparison) error {
	f := failovers{binary: o.ours, dir: c.dir, members: max(3, o.cluster), rounds: o.rounds}
	return f.run(ctx, os.Stdout)
}

// run prints a table with one row for each signal. Each round uses a new cluster.
func (f failovers) run(ctx context.Context, out io.Writer) error {
	waits := make([][]float64, len(failoverSignals))
	failed := make([]int, len(failoverSignals))
	for round, i := range interleave(0, f.rounds, len(failoverSignals)) {
		say("%s, round %d", failoverSignals[i].name, round+1)
		read, write, err := f.once(ctx, failoverSignals[i].signal)
		if err != nil {
			return fmt.Errorf("%s: %w", failoverSignals[i].name, err)
		}
		waits[i] = append(waits[i], max(read.percentile(100), write.percentile(100)))
		for _, p := range []*probe{read, write} {
			failed[i] += p.Failed
			if p.Failed > 0 {
				say("  %d failures, first: %s", p.Failed, p.First)
			}
		}
	}
	printHead(out, "the leader gets", []string{"longest wait, median of the rounds, ms", "in the worst round, ms", "failed requests"})
	for i, s := range failoverSignals {
		printRow(out, []string{s.name, number(median(waits[i])), number(slices.Max(waits[i])), fmt.Sprint(failed[i])})
	}
	return nil
}

// once sends a signal to the leader of a new cluster, while a client reads and writes manifests.
func (f failovers) once(ctx context.Context, signal syscall.Signal) (read, write *probe, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	c := cluster{binary: f.binary}
	if c.dir, err = os.MkdirTemp(f.dir, "store-"); err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, c.stop(), os.RemoveAll(c.dir)) }()
	if err := c.start(ctx, f.members); err != nil {
		return nil, nil, err
	}
	if err := c.choose(ctx, true); err != nil {
		return nil, nil, err
	}
	i := slices.Index(c.urls, c.url)
	leader := c.processes[i].cmd.Process
	client := load.NewClient(c.urls[(i+1)%f.members])
	defer client.Close()
	if read, write, err = (&storm{counts: 1}).manifestProbes(ctx, client); err != nil {
		return nil, nil, err
	}

	var probes sync.WaitGroup
	stop := make(chan struct{})
	probes.Go(func() { read.run(ctx, stop) })
	probes.Go(func() { write.run(ctx, stop) })
	time.Sleep(beforeSignal)
	err = leader.Signal(signal)
	time.Sleep(afterSignal)
	close(stop)
	probes.Wait()
	_ = leader.Kill() // A stopped process cannot handle the SIGTERM of c.stop.
	return read, write, errors.Join(err, ctx.Err())
}
