package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// printLifecycle follows one layer of the size -size through a single server. The disk needs room
// for one copy, and the bucket for another.
func (b *buckets) printLifecycle(ctx context.Context, out io.Writer) error {
	b.say("computing the digest")
	image := load.NewImage("lifecycle", 1, b.scale.Size)
	layer := image.Layers[0]
	start := func() (*server, error) { return b.start(ctx, b.dir, "always", unique(), smallestLocal) }
	return session(start, func(s *server, c *load.Client) error {
		steps := []struct {
			title string
			run   func() error
		}{
			{"push, interrupted halfway and resumed", func() error {
				if err := c.Resume(ctx, pulledRepository, layer, layer.Size/2); err != nil {
					return err
				}
				if err := c.PutBlob(ctx, pulledRepository, image.Config); err != nil {
					return err
				}
				return c.PutManifest(ctx, pulledRepository, tagOf(image), image)
			}},
			{"back up", func() error { return b.sync(ctx, b.dir) }},
			{"evict", func() error { return b.evictAll(ctx, b.dir, c, []*load.Image{image}) }},
			// The pull compares every byte with the content from which the digest was computed.
			{"pull from the bucket, and verify", func() error { return c.PullImage(ctx, pulledRepository, tagOf(image), image) }},
		}
		printHead(out, fmt.Sprintf("a layer of %d MiB", layer.Size>>20), []string{"seconds", "peak RSS, MiB", "read from the bucket, MiB"})
		for _, step := range steps {
			used := usage{server: s}
			used.Begin()
			began := time.Now()
			downloaded := b.proxy.downloaded.Load()
			if err := step.run(); err != nil {
				return fmt.Errorf("%s: %w", step.title, err)
			}
			used.End()
			if used.err != nil {
				return used.err
			}
			downloaded = b.proxy.downloaded.Load() - downloaded
			printRow(out, []string{step.title, number(time.Since(began).Seconds()), fmt.Sprint(used.after.peak >> 20), fmt.Sprint(downloaded >> 20)})
		}
		return nil
	})
}
