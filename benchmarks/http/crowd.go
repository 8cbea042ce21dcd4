package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// crowd measures the peak memory of registries that receive many pushes at once. Each push has its
// own TLS connection. That is the worst case for HTTP/2, because each connection has its own
// flow-control window, which the server may have to buffer.
type crowd struct {
	kinds    []kind
	pushes   int
	duration time.Duration // how long the load lasts after all pushes have started
	dir      string
}

// crowdBehavior is the behavior of each client in a crowd.
type crowdBehavior struct {
	title string
	start func(ctx context.Context, c *load.Client) *load.Stalled
}

var crowdBehaviors = []crowdBehavior{
	{"stall", func(ctx context.Context, c *load.Client) *load.Stalled {
		return c.StallPushes(ctx, "crowd", 1, 1<<20)
	}},
	{"outrun the disk", func(ctx context.Context, c *load.Client) *load.Stalled { return c.FloodPushes(ctx, "crowd", 1) }},
}

func (c *crowd) run(ctx context.Context, out io.Writer) error {
	cert, err := newCertificate(c.dir)
	if err != nil {
		return err
	}
	printHead(out, "peak RSS, MiB", names(c.kinds))
	for _, protocol := range []load.Protocol{load.HTTP1, load.HTTP2} {
		for _, behavior := range crowdBehaviors {
			cells := []string{fmt.Sprintf("%d %s pushes that %s", c.pushes, protocol, behavior.title)}
			for _, k := range c.kinds {
				cell := "–"
				err := withServer(ctx, k, setup{dir: c.dir, cert: cert}, func(s *server) (err error) {
					cell, err = c.measure(ctx, s, cert, protocol, behavior)
					return err
				})
				if err != nil && !errors.Is(err, errors.ErrUnsupported) {
					return fmt.Errorf("%s: %w", k.name, err)
				}
				cells = append(cells, cell)
			}
			printRow(out, cells)
		}
	}
	return nil
}

// measure runs the concurrent pushes against one registry, with one protocol and one client
// behavior. It returns the result as the text of a table cell.
func (c *crowd) measure(ctx context.Context, s *server, cert *certificate, protocol load.Protocol, behavior crowdBehavior) (string, error) {
	// Connect all clients before any push starts, because TLS handshakes would time out once the
	// pushes saturate the machine.
	clients, none := make([]*load.Client, c.pushes), load.NewBlob("none", 1)
	for i := range clients {
		clients[i] = load.NewTLSClient(s.url, cert.clientConfig(), protocol)
		defer clients[i].Close()
		if _, err := clients[i].HasBlob(ctx, "crowd", none); err != nil {
			return "", err
		}
	}
	var pushes []*load.Stalled
	for _, client := range clients {
		pushes = append(pushes, behavior.start(ctx, client))
	}
	defer func() {
		// Kill the registry's processes. In a graceful stop, the registry would first store the
		// gigabytes of uploaded data that are still in the socket buffers.
		for _, p := range s.processes {
			_ = p.cmd.Process.Kill()
		}
		for _, p := range pushes {
			p.Release()
		}
	}()
	const timeout = 2 * time.Minute
	deadline := time.Now().Add(timeout)
	for _, p := range pushes {
		for p.Settled() == 0 {
			if time.Now().After(deadline) {
				return "", fmt.Errorf("not all %s pushes have started after %v", protocol, timeout)
			}
			if err := sleep(ctx, 10*time.Millisecond); err != nil {
				return "", err
			}
		}
	}
	if err := sleep(ctx, c.duration); err != nil {
		return "", err
	}
	counters, err := s.counters()
	var refused, failed int64
	for _, p := range pushes {
		refused, failed = refused+p.Refused.Load(), failed+p.Failed.Load()
	}
	if refused+failed > 0 {
		return fmt.Sprintf("%d (%d pushes were told to retry, %d failed)", counters.peak>>20, refused, failed), err
	}
	return fmt.Sprint(counters.peak >> 20), err
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
