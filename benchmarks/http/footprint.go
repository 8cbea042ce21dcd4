package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// footprintTeams is the number of teams whose images the benchmark pushes.
const footprintTeams = 10

// footprint measures a registry's memory before, during, and after a burst of pushes and pulls. All
// registries have the same settings, unless a bucket is given. This project's registry then also
// has a backup, retention, and a quota for each team.
type footprint struct {
	server                   *server
	idle, afterLoad, settled counters
}

var footprintRows = []struct {
	title string
	of    func(*footprint) float64
}{
	{"RSS after the start, MiB", func(f *footprint) float64 { return mebibytes(f.idle.resident) }},
	{"its anonymous part, MiB", func(f *footprint) float64 { return mebibytes(f.idle.anonymous) }},
	{"peak RSS, MiB", func(f *footprint) float64 { return mebibytes(f.settled.peak) }},
	{"anonymous memory at the end of the load, MiB", func(f *footprint) float64 { return mebibytes(f.afterLoad.anonymous) }},
	{"RSS after settling, MiB", func(f *footprint) float64 { return mebibytes(f.settled.resident) }},
	{"its anonymous part, MiB", func(f *footprint) float64 { return mebibytes(f.settled.anonymous) }},
	{"CPU time in all, s", func(f *footprint) float64 { return f.settled.cpu }},
}

func mebibytes(n int64) float64 { return float64(n) / (1 << 20) }

func runFootprint(ctx context.Context, o options, c comparison) error {
	return printFootprints(ctx, o, c, os.Stdout)
}

// printFootprints loads the registries one after another. Each settles while the next ones work.
func printFootprints(ctx context.Context, o options, c comparison, out io.Writer) (err error) {
	var bucket *url.URL
	if o.bucket != "" {
		if bucket, err = parseBucket(o.bucket); err != nil {
			return err
		}
	}
	var all []*footprint
	var settling errgroup.Group
	defer func() {
		_ = settling.Wait() // Its error was returned below, or follows from an earlier one.
		for _, f := range all {
			err = errors.Join(err, f.server.stop())
		}
	}()
	for _, k := range c.kinds {
		c.say("%d images, %s", o.images, k.name)
		with := setup{rules: footprintRules(bucket)}
		if with.dir, err = os.MkdirTemp(c.dir, "store-"); err != nil {
			return err
		}
		s, err := k.start(ctx, with)
		if err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
		f := &footprint{server: s}
		all = append(all, f)
		if err := f.load(ctx, o.images); err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
		settling.Go(func() error { return f.settle(ctx, o.settle) })
	}
	if err := settling.Wait(); err != nil {
		return err
	}
	printHead(out, fmt.Sprintf("%d images, settling for %v", o.images, o.settle), names(c.kinds))
	for _, row := range footprintRows {
		cells := []string{row.title}
		for _, f := range all {
			cells = append(cells, number(row.of(f)))
		}
		printRow(out, cells)
	}
	return nil
}

// footprintRules returns the rules and the backup of a registry, or "" if bucket is nil.
func footprintRules(bucket *url.URL) string {
	if bucket == nil {
		return ""
	}
	var quotas []string
	for team := range footprintTeams {
		quotas = append(quotas, fmt.Sprintf("{name: team%[1]d, prefix: team%[1]d, bytes: %s}", team, roomyQuota))
	}
	return fmt.Sprintf(`policy:
  quotas: [%s]
  retention: [{name: builds, repositories: ["**"], tags: ["build-*"], pulled: 30d, untagged: 7d}]
bucket: {url: 's3://%s/%s', endpoint: 'http://%s'}
`, strings.Join(quotas, ", "), strings.Trim(bucket.Path, "/"), unique(), bucket.Host)
}

// load pushes small images, and pulls each one.
func (f *footprint) load(ctx context.Context, images int) (err error) {
	if f.idle, err = f.server.counters(); err != nil {
		return err
	}
	client := load.NewClient(f.server.url)
	defer client.Close()
	err = inJobs(ctx, images, func(i int) error {
		b := load.NewBuild(fmt.Sprint("team", i%footprintTeams), i)
		if err := client.PushBuild(ctx, b); err != nil {
			return err
		}
		return client.PullImage(ctx, b.Repository, b.Tag, b.Image)
	})
	if err != nil {
		return err
	}
	f.afterLoad, err = f.server.counters()
	return err
}

func (f *footprint) settle(ctx context.Context, wait time.Duration) (err error) {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(wait):
	}
	f.settled, err = f.server.counters()
	return err
}
