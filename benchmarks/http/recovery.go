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

const (
	smallLayer = 100 // the default size of an image's layer, in bytes
	// recoveryRepositories is the number of repositories over which the images are spread.
	recoveryRepositories = 100
	// recoveryTimeout is how long a registry may take to start while it restores itself from the
	// bucket.
	recoveryTimeout = time.Hour
)

// recovery measures the cost of keeping a backup, and of recovering from it, for one build of the
// registry.
type recovery struct {
	buckets
	// manual is true for a build in which "serve" cannot restore a backup automatically. The
	// benchmark then runs "restore" before "serve". It sets bucket.local, so that the restore can
	// leave large layers in the bucket.
	manual bool
	images int
	period time.Duration // how long each measurement of the backup's S3 request rate lasts
}

// recoveryCosts holds the results of the recovery benchmark for one build of the registry.
type recoveryCosts struct {
	small, large       firstPull
	memory             backupMemory
	lag                time.Duration
	idleDay, activeDay float64 // S3 requests in a day, without pushes and with one push per second
}

// backupMemory compares a registry's RSS without a bucket and with one, in bytes.
type backupMemory struct {
	without int64 // after the pushes
	peak    int64 // during the first backup, which follows a restart
}

// firstPull holds the costs of a recovery, from the start with an empty disk until the first pull
// has finished.
type firstPull struct {
	elapsed  time.Duration
	used     counters
	requests int64
}

// printRecoveries prints the costs of backup and recovery for the current build of the registry
// and, if the flag -old is given, for that older build.
func (b *buckets) printRecoveries(ctx context.Context, o options, out io.Writer) error {
	programs := []recovery{{buckets: *b, images: o.images, period: o.period}}
	heads := []string{"this program"}
	if o.old != "" {
		old := programs[0]
		old.ours = o.old
		old.manual = true
		programs = append(programs, old)
		heads = append(heads, filepath.Base(o.old))
	}
	var results []recoveryCosts
	for _, r := range programs {
		costs, err := r.measure(ctx, int64(o.layer))
		if err != nil {
			return err
		}
		results = append(results, costs)
	}
	printHead(out, fmt.Sprint(o.images, " images"), heads)
	row := func(title string, value func(recoveryCosts) float64) {
		cells := []string{title}
		for _, costs := range results {
			cells = append(cells, number(value(costs)))
		}
		printRow(out, cells)
	}
	pullRows := func(kind string, of func(recoveryCosts) firstPull) {
		row(kind+": time until the first pull, s", func(c recoveryCosts) float64 { return of(c).elapsed.Seconds() })
		row(kind+": CPU time until then, s", func(c recoveryCosts) float64 { return of(c).used.cpu })
		row(kind+": requests until then", func(c recoveryCosts) float64 { return float64(of(c).requests) })
		row(kind+": peak RSS until then, MiB", func(c recoveryCosts) float64 { return float64(of(c).used.peak >> 20) })
	}
	pullRows("small images", func(c recoveryCosts) firstPull { return c.small })
	if o.layer > smallLayer {
		pullRows(fmt.Sprintf("layers of %d KiB", o.layer>>10), func(c recoveryCosts) firstPull { return c.large })
	}
	row("RSS after the pushes, without a bucket, MiB", func(c recoveryCosts) float64 { return float64(c.memory.without >> 20) })
	row("peak RSS during the first backup, MiB", func(c recoveryCosts) float64 { return float64(c.memory.peak >> 20) })
	if o.period > 0 {
		row("time until an isolated push is in the bucket, s", func(c recoveryCosts) float64 { return c.lag.Seconds() })
		row("requests in a day, idle", func(c recoveryCosts) float64 { return c.idleDay })
		row("the same with a push each second, without blobs", func(c recoveryCosts) float64 { return c.activeDay })
	}
	return nil
}

func (r *recovery) measure(ctx context.Context, largeLayer int64) (c recoveryCosts, err error) {
	prefix := unique()
	c.memory, err = r.backUp(ctx, prefix, smallLayer, func(client *load.Client) error { return r.measureRounds(ctx, client, &c) })
	if err != nil {
		return c, err
	}
	c.small, err = r.recover(ctx, prefix, smallLayer)
	if err != nil {
		return c, err
	}
	if largeLayer <= smallLayer {
		return c, nil
	}
	prefix = unique()
	if _, err := r.backUp(ctx, prefix, largeLayer, func(*load.Client) error { return nil }); err != nil {
		return c, err
	}
	c.large, err = r.recover(ctx, prefix, largeLayer)
	return c, err
}

// numberedImage returns the repository, the tag, and the content of image number i. Each image has
// a unique config blob and one unique layer of the given size in bytes.
func numberedImage(i int, layer int64) (repository, tag string, image *load.Image) {
	return fmt.Sprint(pulledRepository, i%recoveryRepositories), fmt.Sprint("v", i), load.NewImage(fmt.Sprint(i), 1, layer)
}

func pushNumbered(ctx context.Context, c *load.Client, i int, layer int64) error {
	repository, tag, image := numberedImage(i, layer)
	return errors.Join(c.PutBlob(ctx, repository, image.Config), c.PutBlob(ctx, repository, image.Layers[0]), c.PutManifest(ctx, repository, tag, image))
}

// backUp pushes images to a registry, restarts it with a bucket, and waits for the first backup.
// Before it stops the registry and deletes the data directory, it calls the function use with a
// client of the registry.
func (r *recovery) backUp(ctx context.Context, prefix string, layer int64, use func(*load.Client) error) (m backupMemory, err error) {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	r.say("%s: pushing %d images with layers of %d bytes", r.ours, r.images, layer)
	err = session(func() (*server, error) { return r.start(ctx, dir, "none", "", 0) }, func(s *server, c *load.Client) error {
		if err := inParallel(ctx, r.images, func(ctx context.Context, i int) error { return pushNumbered(ctx, c, i, layer) }); err != nil {
			return err
		}
		used, err := s.counters()
		m.without = used.resident
		return err
	})
	if err != nil {
		return m, err
	}
	r.say("backing up")
	err = session(func() (*server, error) { return r.start(ctx, dir, "none", prefix, 0) }, func(s *server, c *load.Client) error {
		if err := r.sync(ctx, dir); err != nil {
			return err
		}
		used, err := s.counters()
		m.peak = used.peak
		return errors.Join(err, use(c), r.sync(ctx, dir))
	})
	return m, err
}

// measureRounds measures how long a single push takes to reach the bucket, and how many S3 requests
// the backup sends per day, both with and without pushes. The daily figures are extrapolated from a
// measurement that lasts r.period. A short period can therefore miss the requests of the hourly
// snapshot and of the daily cleanup.
func (r *recovery) measureRounds(ctx context.Context, client *load.Client, c *recoveryCosts) (err error) {
	if r.period == 0 {
		return nil
	}
	next := r.images
	push := func() error {
		next++
		return pushNumbered(ctx, client, next, smallLayer)
	}
	r.say("idle")
	if c.idleDay, err = r.requestsPerDay(ctx, func() error { return nil }); err != nil {
		return err
	}
	r.say("one push")
	blobs, snapshots := r.proxy.blobPuts.Load(), r.proxy.snapshotPuts.Load()
	if err := push(); err != nil {
		return err
	}
	began := time.Now()
	for r.proxy.blobPuts.Load() < blobs+2 || r.proxy.snapshotPuts.Load() == snapshots {
		if ctx.Err() != nil || time.Since(began) > 2*time.Minute {
			return errors.New("a push does not reach the bucket")
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.lag = time.Since(began)
	r.say("a push each second")
	c.activeDay, err = r.requestsPerDay(ctx, push)
	return err
}

// requestsPerDay calls f once a second, and estimates how many S3 requests the registry would send
// in a day under that load. Blob uploads are not counted. It runs for twice r.period, and measures
// only the second half, because the first half is a warm-up.
func (r *recovery) requestsPerDay(ctx context.Context, f func() error) (float64, error) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	count := func() int64 { return r.proxy.requests.Load() - r.proxy.blobPuts.Load() }
	var before int64
	for range 2 {
		before = count()
		for end := time.Now().Add(r.period); time.Now().Before(end); <-tick.C {
			if err := errors.Join(ctx.Err(), f()); err != nil {
				return 0, err
			}
		}
	}
	return float64(count()-before) * float64(24*time.Hour) / float64(r.period), nil
}

// recover starts a registry on an empty disk, lets it restore itself from the bucket, and pulls the
// image that was pushed last. It returns the costs up to the end of that pull.
func (r *recovery) recover(ctx context.Context, prefix string, layer int64) (result firstPull, err error) {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	r.say("recovering")
	repository, tag, image := numberedImage(r.images-1, layer)
	storage := r.storage(dir, "always", prefix, 0) + "  restore: true\n"
	began, requests := time.Now(), r.proxy.requests.Load()
	var command counters
	if r.manual {
		storage = r.storage(dir, "always", prefix, ampleLocal)
		config := filepath.Join(dir, "config.yml")
		if err := os.WriteFile(config, setup{}.configuration("127.0.0.1:0", storage), 0o600); err != nil {
			return result, err
		}
		if command, err = r.command(ctx, "restore", "s3://"+r.name+"/"+prefix, "--claim", "--config", config); err != nil {
			return result, err
		}
	}
	start := func() (*server, error) {
		s := &server{startTimeout: recoveryTimeout}
		return s, s.serve(ctx, setup{dir: dir}, storage, nil, r.ours, "serve", "--config")
	}
	err = session(start, func(s *server, c *load.Client) (err error) {
		if err := c.PullImage(ctx, repository, tag, image); err != nil {
			return err
		}
		result.elapsed = time.Since(began)
		result.requests = r.proxy.requests.Load() - requests
		result.used, err = s.counters()
		return err
	})
	result.used.cpu += command.cpu
	result.used.peak = max(result.used.peak, command.peak)
	return result, err
}
