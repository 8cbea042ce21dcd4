package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

const (
	// smallestLocal and ampleLocal are values for the setting bucket.local, which limits the bytes
	// of layers on the disk. smallestLocal is the lowest allowed value, and ampleLocal is large
	// enough for the layers of every benchmark.
	smallestLocal = 16 << 20
	ampleLocal    = 1 << 40

	pulledRepository = "bench/app"
)

// session starts a registry, calls use, and stops the registry. Unlike withServer, it keeps the
// registry's data, so a later session can continue with it.
func session(start func() (*server, error), use func(*server, *load.Client) error) error {
	s, err := start()
	if err != nil {
		return err
	}
	client := load.NewClient(s.url)
	defer client.Close()
	return errors.Join(use(s, client), s.stop())
}

// pullRow is one scenario in the table that printPulls prints. Several clients pull concurrently,
// and each client pulls one of the scenario's images.
type pullRow struct {
	key     string // selects the row in -rows; rows that belong together share a key
	title   string
	images  []*load.Image
	clients int
	ranges  int // if positive, a client pulls only this many ranges of the image's first layer
	result  func(pullCosts) float64
}

type pullCosts struct{ milliseconds, downloadedBytes, peakBytes float64 }

func pullRows(size int64) []pullRow {
	large, small := []*load.Image{load.NewImage("large", 1, size)}, []*load.Image{load.NewImage("small", 10, 2<<20)}
	shared, many := []*load.Image{load.NewImage("shared", 10, 2<<20)}, make([]*load.Image, 200)
	for i := range many {
		many[i] = load.NewImage(fmt.Sprint("many", i), 1, max(2<<20, size/128))
	}
	duration := func(c pullCosts) float64 { return c.milliseconds }
	whole := []*load.Image{load.NewImage("whole", 1, 64<<20)}
	partial := []*load.Image{load.NewImage("partial", 1, 64<<20)}
	return []pullRow{
		{"large", fmt.Sprintf("first pull of a layer of %d MiB, ms", size>>20), large, 1, 0, duration},
		{"large", "second pull of that layer, ms", large, 1, 0, duration},
		{"small", "first pull of ten layers of 2 MiB, ms", small, 1, 0, duration},
		{"small", "second pull of those layers, ms", small, 1, 0, duration},
		{"partial", "first pull of a layer of 64 MiB, ms", whole, 1, 0, duration},
		{"partial", "first partial pull of such a layer, 8 MiB in 500 ranges, ms", partial, 1, 500, duration},
		{"shared", "50 clients pull one image: bytes from the bucket, relative to its size", shared, 50, 0,
			func(c pullCosts) float64 { return c.downloadedBytes / (10 * 2 << 20) }},
		{"many", fmt.Sprintf("200 clients pull different layers of %d MiB: peak RSS, MiB", many[0].Layers[0].Size>>20), many, len(many), 0,
			func(c pullCosts) float64 { return c.peakBytes / (1 << 20) }},
	}
}

// tagOf returns the tag under which an image is pushed and pulled.
func tagOf(image *load.Image) string { return image.Manifest.Digest[len("sha256:"):] }

// printPulls compares pulls from three registries: this project's registry with all layers evicted
// to the bucket, the same registry without a bucket, and Distribution with its S3 driver. Each
// round restarts the registries, which empties their caches.
func (b *buckets) printPulls(ctx context.Context, which string, out io.Writer) error {
	rows, err := selectByKey(pullRows(b.scale.Size), func(r pullRow) string { return r.key }, which)
	if err != nil {
		return err
	}
	columns, prefix := []string{"evicted", "never evicted", "registry:3"}, unique()
	evictedDir := filepath.Join(b.dir, "evicted")
	plainDir := filepath.Join(b.dir, "plain")
	local := int64(smallestLocal)
	if err := errors.Join(os.Mkdir(evictedDir, 0o700), os.Mkdir(plainDir, 0o700)); err != nil {
		return err
	}
	starts := []func() (*server, error){
		func() (*server, error) { return b.start(ctx, evictedDir, "always", prefix, local) },
		func() (*server, error) { return b.start(ctx, plainDir, "always", "", 0) },
		func() (*server, error) { return b.startDistribution(ctx, b.dir, prefix+"-distribution") },
	}
	var images []*load.Image
	for _, row := range rows {
		images = slices.Compact(append(images, row.images...))
	}
	for i, start := range starts {
		b.say("filling %s", columns[i])
		err := session(start, func(_ *server, c *load.Client) error {
			err := inParallel(ctx, len(images), func(ctx context.Context, n int) error {
				return c.PushImage(ctx, pulledRepository, tagOf(images[n]), images[n])
			})
			if err != nil {
				return err
			}
			if i > 0 {
				return nil
			}
			return b.evictAll(ctx, evictedDir, c, images)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", columns[i], err)
		}
	}
	local = ampleLocal
	results := make([][3][]float64, len(rows))
	for round, i := range interleave(0, b.rounds, len(starts)) {
		b.say("round %d, %s", round+1, columns[i])
		err := session(starts[i], func(s *server, c *load.Client) error {
			if err := warmUp(b.dir, b.scale.Size); err != nil {
				return err
			}
			for r, row := range rows {
				costs, err := b.pull(ctx, s, c, row)
				if err != nil {
					return fmt.Errorf("%s: %w", row.title, err)
				}
				results[r][i] = append(results[r][i], row.result(costs))
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s: %w", columns[i], err)
		}
	}
	printHead(out, "", columns)
	for r, samples := range results {
		printRow(out, []string{rows[r].title, number(median(samples[0])), number(median(samples[1])), number(median(samples[2]))})
	}
	return nil
}

// evictAll makes the registry evict all layers of the images, and waits until it has done so. To
// force the eviction, it pushes a filler layer that is as large as bucket.local.
func (b *buckets) evictAll(ctx context.Context, dir string, c *load.Client, images []*load.Image) error {
	// Finish the backup before pushing the filler layer, because a layer can be evicted only once
	// the bucket has it. If an image's layer were still being uploaded, the registry could evict
	// the filler instead. The image's layer would then fit on the disk, and would never be evicted.
	if err := b.sync(ctx, dir); err != nil {
		return err
	}
	if err := c.PushImage(ctx, pulledRepository, "filler", load.NewImage("filler", 1, smallestLocal)); err != nil {
		return err
	}
	layers := 1
	for _, image := range images {
		layers += len(image.Layers)
	}
	if err := b.sync(ctx, dir); err != nil {
		return err
	}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(500 * time.Millisecond) {
		var status struct {
			Evicted int `json:"evicted_blobs"`
		}
		text, failed := exec.CommandContext(ctx, b.ours, "bucket", "status", "--json", "--config", filepath.Join(dir, "config.yml")).Output()
		if err := json.Unmarshal(text, &status); err != nil {
			return fmt.Errorf("bucket status: %w", errors.Join(failed, err))
		}
		if status.Evicted >= layers {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("only %d of %d layers were evicted: %s", status.Evicted, layers, text)
		}
	}
}

func (b *buckets) pull(ctx context.Context, s *server, c *load.Client, row pullRow) (pullCosts, error) {
	used := usage{server: s}
	used.Begin()
	began, downloaded := time.Now(), b.proxy.downloaded.Load()
	err := concurrently(ctx, row.clients, row.clients, func(ctx context.Context, n int) error {
		image := row.images[n%len(row.images)]
		if row.ranges > 0 {
			return c.PullPartial(ctx, pulledRepository, image.Layers[0], row.ranges)
		}
		return c.PullImage(ctx, pulledRepository, tagOf(image), image)
	})
	elapsed := time.Since(began)
	used.End()
	b.say("  %s: %v, %.2f s of CPU", row.title, elapsed.Round(time.Millisecond), used.after.cpu-used.before.cpu)
	return pullCosts{elapsed.Seconds() * 1000, float64(b.proxy.downloaded.Load() - downloaded), float64(used.after.peak)}, errors.Join(err, used.err)
}
