package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// large measures one registry that has all rules, a bucket, and many images under a single quota.
// Filling it can take an hour, so its store and its backup are kept for later runs.
type large struct {
	livedIn
	proxy *bucketProxy
}

func runLarge(ctx context.Context, o options, b *buckets) (err error) {
	if !filepath.IsAbs(o.store) {
		return errors.New("large needs -store with the absolute path of a directory")
	}
	if err := os.MkdirAll(o.store, 0o700); err != nil {
		return err
	}
	company, err := newCompany(o.store, 1, o.bucket)
	if err != nil {
		return err
	}
	r := &large{proxy: b.proxy, livedIn: livedIn{
		kind:    ours("large", o.ours, 1),
		company: company,
		batch:   max(1, int(buildsPerRound*o.counts)),
		built:   int(time.Now().UnixMilli()), // Every run pushes new images.
		record:  func(row string, value float64) { printRow(os.Stdout, []string{row, number(value)}) },
	}}
	defer func() { err = errors.Join(err, r.stop()) }()
	if err := r.fillTo(ctx, o.images); err != nil {
		return err
	}

	company.bucket.Host = strings.TrimPrefix(b.endpoint, "http://") // Only the fill bypasses the slow proxy.
	printHead(os.Stdout, "", []string{fmt.Sprint(r.stored, " images")})
	if err := r.measureStart(ctx); err != nil {
		return err
	}
	for range o.rounds {
		if err := r.measureWrites(ctx); err != nil {
			return err
		}
	}
	if err := r.measureMemory("peak RSS, MiB"); err != nil || o.period == 0 {
		return err
	}
	return r.measureDailyPass(ctx, o.period)
}

// fillTo pushes tiny images until the registry has the given number, and stops it. It continues
// where an earlier run has ended.
func (r *large) fillTo(ctx context.Context, images int) error {
	progress := filepath.Join(r.dir, "images")
	text, err := os.ReadFile(progress)
	if err == nil {
		r.stored, err = strconv.Atoi(string(text))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if r.stored >= images {
		return nil
	}
	if err := r.launch(ctx, roomyQuota); err != nil {
		return err
	}
	for r.stored < images {
		const portion = 3000
		n := min(portion, images-r.stored)
		if err := inJobs(ctx, n, func(i int) error { return r.pushTiny(ctx, r.stored+i) }); err != nil {
			return err
		}
		r.stored += n
		if err := os.WriteFile(progress, []byte(strconv.Itoa(r.stored)), 0o600); err != nil {
			return err
		}
		say("filling: %d images", r.stored)
	}
	return errors.Join(r.awaitBackup(ctx), r.stop())
}

// pushTiny pushes an image with a new configuration and a new layer, in three requests.
func (r *large) pushTiny(ctx context.Context, n int) error {
	b := r.build(n)
	image := load.NewImage(b.Tag, 1, smallLayer)
	return errors.Join(
		r.robot.PutBlob(ctx, b.Repository, image.Config),
		r.robot.PutBlob(ctx, b.Repository, image.Layers[0]),
		r.robot.PutManifest(ctx, b.Repository, b.Tag, image),
	)
}

func (r *large) pushNext(ctx context.Context) error {
	r.built++
	return r.robot.PushBuild(ctx, r.build(r.built-1))
}

func (r *large) measureStart(ctx context.Context) error {
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"start", func(ctx context.Context) error { return r.launch(ctx, roomyQuota) }},
		{"first push", r.pushNext},
		{"second push", r.pushNext},
		{"their backup", r.awaitBackup},
	} {
		began := time.Now()
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		r.record(step.name+", seconds", time.Since(began).Seconds())
	}
	seconds, err := r.awaitIdle(ctx)
	r.record("from the start until idle, CPU seconds", seconds)
	return errors.Join(err, r.measureMemory("peak RSS until then, MiB"))
}

// measureDailyPass makes the backup's daily cleanup due, and pushes about one image a second for
// the given time. The daily comparison follows the server's own clock, so it is included only if
// the program was built with a short bucket.checkInterval.
func (r *large) measureDailyPass(ctx context.Context, period time.Duration) error {
	if err := r.awaitBackup(ctx); err != nil {
		return err
	}
	r.proxy.skipDay()
	var longest time.Duration
	synced := time.Now()
	for began := time.Now(); time.Since(began) < period; {
		if err := r.pushNext(ctx); err != nil {
			return err
		}
		next, err := r.pollBackup(ctx)
		if err != nil {
			return err
		}
		longest = max(longest, time.Since(synced))
		if next.After(synced) {
			say("after %.0f s, the lag was %.0f s", time.Since(began).Seconds(), time.Since(synced).Seconds())
			synced = next
		}
	}
	r.record("longest lag during the daily pass, seconds", longest.Seconds())
	if r.proxy.sweepPuts.Load() == 0 {
		return errors.New("the daily cleanup has not run; raise -period")
	}
	return r.measureMemory("peak RSS with the daily pass, MiB")
}

// awaitBackup waits until the bucket has everything that was pushed before the call.
func (r *large) awaitBackup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	for began := time.Now(); ; {
		if synced, err := r.pollBackup(ctx); err != nil || synced.After(began) {
			return err
		}
	}
}

// pollBackup waits for a second, and returns the time up to which the registry is backed up.
func (r *large) pollBackup(ctx context.Context) (time.Time, error) {
	time.Sleep(time.Second)
	// The command also prints the status when it fails because the backup is behind.
	output, failure := exec.CommandContext(ctx, r.server.program, "bucket", "status", "--json", "--config", r.config).Output()
	var status struct{ Synced time.Time }
	if err := json.Unmarshal(output, &status); err != nil {
		return time.Time{}, fmt.Errorf("bucket status: %w", errors.Join(failure, err))
	}
	return status.Synced, nil
}
