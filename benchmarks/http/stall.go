package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// stalls measures the cost of clients that start requests and then stall.
type stalls struct {
	kinds         []kind
	pushes, pulls int
	settle        time.Duration // how long to wait after the last request has stalled before measuring memory
	dir           string
	out           io.Writer
}

const (
	// stalledBlob is the size of the blob that stalled pulls request. It exceeds the socket
	// buffers, so the registry cannot finish sending the blob.
	stalledBlob = 64 << 20
	// stalledPart is the number of bytes that each push sends before it stalls. It is less than the
	// chunk size of this project's registry, so the data stays in memory.
	stalledPart = 3 << 20
)

func (s *stalls) run(ctx context.Context) error {
	for _, k := range s.kinds {
		if err := s.one(ctx, k); err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
	}
	return nil
}

func (s *stalls) one(ctx context.Context, k kind) (err error) {
	dir := filepath.Join(s.dir, k.name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	server, err := k.start(ctx, setup{dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.stop()) }()
	if len(server.processes) == 0 {
		return errors.New("-stall needs a server that the benchmark starts itself, to measure the server's memory")
	}
	client := load.NewClient(server.url)
	defer client.Close()
	const repo = "stalled"
	blob := load.NewBlob("large", stalledBlob)
	if err := client.PushBlob(ctx, repo, blob, 0); err != nil {
		return err
	}
	if err := s.show(ctx, k, server, "idle", nil); err != nil {
		return err
	}
	pushes := client.StallPushes(ctx, repo, s.pushes, stalledPart)
	defer pushes.Release()
	if err := s.show(ctx, k, server, fmt.Sprintf("%d stalled PATCHes", s.pushes), pushes); err != nil {
		return err
	}
	pulls := client.StallPulls(ctx, repo, blob, s.pulls)
	defer pulls.Release()
	if err := s.show(ctx, k, server, fmt.Sprintf("and %d stalled pulls", s.pulls), pulls); err != nil {
		return err
	}
	s.others(ctx, k, server)
	pushes.Release()
	pulls.Release()
	return s.show(ctx, k, server, "after them", nil)
}

// show waits until memory usage is stable, and prints the RSS.
func (s *stalls) show(ctx context.Context, k kind, server *server, when string, stalled *load.Stalled) error {
	if err := s.wait(ctx, stalled); err != nil {
		return err
	}
	c, err := server.counters()
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "%s, %s: %d MiB resident, %d at its peak", k.name, when, c.resident>>20, c.peak>>20)
	if stalled != nil {
		fmt.Fprintf(s.out, "; %d are under way, %d were refused, %d failed",
			stalled.Begun.Load(), stalled.Refused.Load(), stalled.Failed.Load())
	}
	fmt.Fprintln(s.out)
	return nil
}

// wait waits until the numbers of stalled, refused, and failed requests have not changed for the
// duration s.settle. It waits at most two minutes.
func (s *stalls) wait(ctx context.Context, stalled *load.Stalled) error {
	const timeout, interval = 2 * time.Minute, 100 * time.Millisecond
	var settled int64
	for end, quiet := time.Now().Add(timeout), time.Duration(0); quiet < s.settle && time.Now().Before(end); quiet += interval {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(interval):
		}
		if stalled != nil && stalled.Settled() != settled {
			settled, quiet = stalled.Settled(), 0
		}
	}
	return nil
}

// others reports the performance that a normal client gets while the other clients are stalled.
func (s *stalls) others(ctx context.Context, k kind, server *server) {
	const timeout = 30 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client := load.NewClient(server.url)
	defer client.Close()
	image := load.NewImage("others", 3, 32<<10)
	began := time.Now()
	err := client.PushImage(ctx, "others", "1", image)
	pushed := time.Since(began)
	if err == nil {
		err = client.PullImage(ctx, "others", "1", image)
	}
	if err != nil {
		fmt.Fprintf(s.out, "%s, another client meanwhile: after %v: %v\n", k.name, time.Since(began).Round(time.Millisecond), err)
		return
	}
	fmt.Fprintf(s.out, "%s, another client meanwhile: a small image pushed in %v, pulled in %v\n", k.name,
		pushed.Round(time.Millisecond), (time.Since(began) - pushed).Round(time.Millisecond))
}
