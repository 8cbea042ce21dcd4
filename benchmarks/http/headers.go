package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

// printHeaderWaits prints the longest time between the end of a request and the start of its
// response, which containerd limits. Two sizes show whether that time grows with the layer.
func (c *comparison) printHeaderWaits(ctx context.Context, out io.Writer) error {
	const repo, tag = "bench/headers", "1"
	upstream := httptest.NewServer(memory.New())
	defer upstream.Close()
	source := load.NewClient(upstream.URL)
	defer source.Close()

	printHead(out, "longest wait for headers, ms", names(c.kinds))
	for _, size := range []int64{c.scale.Size / 16, c.scale.Size} {
		image := load.NewImage("headers", 1, size)
		if err := source.PushImage(ctx, repo, tag, image); err != nil {
			return err
		}
		for _, row := range []headerRow{
			{"push", "", func(ctx context.Context, client *load.Client) error {
				return errors.Join(client.PushMonolithic(ctx, repo, image.Layers[0]),
					client.PushMonolithic(ctx, repo, image.Config), client.PutManifest(ctx, repo, tag, image))
			}},
			{"cold pull through the cache", upstream.URL, func(ctx context.Context, client *load.Client) error {
				return client.PullImage(ctx, repo, tag, image)
			}},
		} {
			cells := []string{fmt.Sprintf("%s, %d MiB", row.title, size>>20)}
			for _, k := range c.kinds {
				wait, err := c.longestWait(ctx, k, row)
				switch {
				case errors.Is(err, errors.ErrUnsupported):
					cells = append(cells, "–")
				case err != nil:
					return fmt.Errorf("%s: %w", k.name, err)
				default:
					cells = append(cells, number(wait.Seconds()*1000))
				}
			}
			printRow(out, cells)
		}
	}
	return nil
}

type headerRow struct {
	title, upstream string
	run             func(context.Context, *load.Client) error // sends one request at a time
}

// longestWait runs all rounds of a row, each on an empty registry.
func (c *comparison) longestWait(ctx context.Context, k kind, row headerRow) (longest time.Duration, err error) {
	var sent atomic.Pointer[time.Time]
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:      func(httptrace.GotConnInfo) { sent.Store(nil) },
		WroteRequest: func(httptrace.WroteRequestInfo) { sent.Store(new(time.Now())) },
		GotFirstResponseByte: func() {
			if at := sent.Load(); at != nil { // A response can overtake the call of WroteRequest.
				longest = max(longest, time.Since(*at))
			}
		},
	})
	for range c.rounds {
		err := withServer(ctx, k, setup{dir: c.dir, upstream: row.upstream}, func(s *server) error {
			client := load.NewClient(s.url)
			defer client.Close()
			return row.run(traced, client)
		})
		if err != nil {
			return 0, err
		}
	}
	return longest, nil
}
