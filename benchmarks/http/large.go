package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// large measures one registry that has the guide's rules, a bucket, and many images.
type large struct {
	options
	home string       // holds the configuration, and the directories "data" and "bucket"
	next atomic.Int64 // the number of the latest new image

	// These fields describe the latest start.
	started             time.Time
	server              *server
	client              *load.Client
	proxy               *bucketProxy
	failed, unavailable atomic.Int64 // the responses with status 500 and 503
}

// largeRow is a measurement that begins with a start of the registry.
type largeRow struct {
	key string
	run func(*large, context.Context) error
	// copied lists the directories that the row needs, if it would spoil them for later runs.
	copied []string
}

var largeRows = []largeRow{
	{key: "start", run: (*large).measureStart},
	{key: "requests", run: (*large).measureRequests},
	{key: "busy", run: (*large).measureBusyStart, copied: []string{"bucket", "data"}},
	{key: "recovery", run: (*large).measureRecovery, copied: []string{"bucket"}},
}

func runLarge(ctx context.Context, o options, c comparison) error {
	if !filepath.IsAbs(o.store) {
		return errors.New("large needs -store with the absolute path of a directory")
	}
	rows, err := selectByKey(largeRows, func(row largeRow) string { return row.key }, o.rows)
	if err != nil {
		return err
	}
	if o.fixture == "" {
		o.fixture = filepath.Join(c.dir, "fixture")
		if err := build(ctx, "..", o.fixture, "./fixture"); err != nil {
			return err
		}
	}
	kept := filepath.Join(o.store, fmt.Sprint(o.images))
	if err := (&large{options: o, home: kept}).fill(ctx); err != nil {
		return err
	}
	for _, row := range rows {
		r := &large{options: o, home: kept}
		for _, name := range row.copied {
			r.home = filepath.Join(c.dir, row.key)
			if err := os.CopyFS(filepath.Join(r.home, name), os.DirFS(filepath.Join(kept, name))); err != nil {
				return err
			}
		}
		printHead(os.Stdout, row.key, []string{fmt.Sprint(o.images, " images")})
		if err := r.withRegistry(ctx, row.run); err != nil {
			return fmt.Errorf("%s: %w", row.key, err)
		}
		fmt.Println()
	}
	return nil
}

func (r *large) record(row string, value float64) { printRow(os.Stdout, []string{row, number(value)}) }

func (r *large) reached(event string) {
	r.record("start until "+event+", seconds", time.Since(r.started).Seconds())
}

func (r *large) measureMemory(row string) error {
	used, err := r.server.counters()
	r.record(row, float64(used.peak>>20))
	return err
}

func (r *large) push(ctx context.Context, n int64) error {
	b := nightlyBuild(n)
	return r.client.PushImage(ctx, b.Repository, b.Tag, b.Image)
}

func (r *large) pullAny(ctx context.Context) error {
	b := nightlyBuild(rand.Int64N(int64(r.images)))
	return r.client.PullImage(ctx, b.Repository, b.Tag, b.Image)
}

// pushPatiently pushes a new image. It counts the responses with status 500 or 503, and retries.
func (r *large) pushPatiently(ctx context.Context) error {
	for n := r.next.Add(1); ; time.Sleep(time.Second) {
		err := r.push(ctx, n)
		response, _ := errors.AsType[*load.StatusError](err)
		switch {
		case response != nil && response.Status == http.StatusInternalServerError:
			r.failed.Add(1)
		case response != nil && response.Status == http.StatusServiceUnavailable:
			r.unavailable.Add(1)
		default:
			return err
		}
	}
}

// measureFirstRequests waits for a pull, for a push, and then for a push under each other quota.
func (r *large) measureFirstRequests(ctx context.Context) error {
	if err := r.client.Ready(ctx); err != nil {
		return err
	}
	r.reached("ready")
	if err := r.pullAny(ctx); err != nil {
		return err
	}
	r.reached("the first pull")
	if err := r.pushPatiently(ctx); err != nil {
		return err
	}
	r.reached("the first push")
	if err := inJobs(ctx, largeTeams-1, func(int) error { return r.pushPatiently(ctx) }); err != nil {
		return err
	}
	r.reached("a push under every quota")
	return nil
}

func (r *large) measureStart(ctx context.Context) error {
	g, running := errgroup.WithContext(ctx)
	g.Go(func() error { return r.measureFirstRequests(running) })
	g.Go(func() error {
		for r.proxy.snapshotPuts.Load() == 0 {
			if err := running.Err(); err != nil {
				return err
			}
			time.Sleep(20 * time.Millisecond)
		}
		r.reached("the first snapshot")
		return nil
	})
	if err := g.Wait(); err != nil {
		return err
	}
	if err := r.awaitBackup(ctx); err != nil {
		return err
	}
	r.reached("the bucket has all earlier pushes")
	printRow(os.Stdout, []string{"responses with status 500", fmt.Sprint(r.failed.Load())})
	printRow(os.Stdout, []string{"responses with status 503", fmt.Sprint(r.unavailable.Load())})
	return r.measureMemory("peak RSS until then, MiB")
}

// measureBusyStart is like measureStart, but other clients push as fast as they can.
func (r *large) measureBusyStart(ctx context.Context) error {
	const clients = 24
	var done atomic.Bool
	var pushes atomic.Int64
	g, running := errgroup.WithContext(ctx)
	for range clients {
		g.Go(func() error {
			for !done.Load() {
				if err := r.pushPatiently(running); err != nil {
					return err
				}
				pushes.Add(1)
			}
			return nil
		})
	}
	err := r.measureStart(running)
	done.Store(true)
	r.record("pushes per second", float64(pushes.Load())/time.Since(r.started).Seconds())
	return errors.Join(err, g.Wait())
}

func (r *large) measureRecovery(ctx context.Context) error {
	return errors.Join(r.measureFirstRequests(ctx), r.measureMemory("peak RSS until then, MiB"))
}

// measureRequests deletes the images that each round pushes, so that the store keeps its size.
func (r *large) measureRequests(ctx context.Context) error {
	if err := r.measureStart(ctx); err != nil {
		return err
	}
	seconds, err := r.server.awaitIdle(ctx)
	if err != nil {
		return err
	}
	r.record("start until idle, CPU seconds", seconds)
	for range r.rounds {
		if err := r.measureWrites(ctx, "lone push", 1, func(int) error { return r.push(ctx, r.next.Add(1)) }); err != nil {
			return err
		}
	}
	n := max(1, int(buildsPerRound*r.counts))
	for range r.rounds {
		last := r.next.Add(int64(n))
		err := errors.Join(
			r.measureWrites(ctx, "push", n, func(i int) error { return r.push(ctx, last-int64(i)) }),
			r.measure(ctx, "pull", n, func() error { // Pull times are backed up only hourly.
				return inJobs(ctx, n, func(int) error { return r.pullAny(ctx) })
			}),
			r.measureWrites(ctx, "deletion", n, func(i int) error {
				b := nightlyBuild(last - int64(i))
				return r.client.DeleteManifest(ctx, b.Repository, b.Image)
			}),
		)
		if err != nil {
			return err
		}
	}
	if err := r.measureMemory("peak RSS, MiB"); err != nil {
		return err
	}
	if r.period == 0 {
		return nil
	}
	return r.measureDailyPass(ctx)
}

// measure records the server's CPU time for each of the n operations that run performs.
func (r *large) measure(ctx context.Context, name string, n int, run func() error) error {
	seconds, err := r.server.cpuDuring(ctx, run)
	r.record(name+", CPU ms", 1000*seconds/float64(n))
	return err
}

func (r *large) measureWrites(ctx context.Context, name string, n int, write func(i int) error) error {
	return r.measure(ctx, name+" with its backup", n, func() error {
		return errors.Join(inJobs(ctx, n, write), r.awaitBackup(ctx))
	})
}

// measureDailyPass makes the backup's daily cleanup due, and pushes about one image a second for
// the time of -period. The daily comparison follows the server's own clock, so it is included only
// if the program was built with a short bucket.checkInterval.
func (r *large) measureDailyPass(ctx context.Context) error {
	if err := r.awaitBackup(ctx); err != nil {
		return err
	}
	r.proxy.skipDay()
	var longest time.Duration
	synced := time.Now()
	for began := time.Now(); time.Since(began) < r.period; {
		if err := r.push(ctx, r.next.Add(1)); err != nil {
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
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	for began := time.Now(); ; {
		synced, err := r.pollBackup(ctx)
		if err != nil {
			return err
		}
		if synced.After(began) {
			return nil
		}
	}
}

// pollBackup waits for a second, and returns the time up to which the registry is backed up.
func (r *large) pollBackup(ctx context.Context) (time.Time, error) {
	time.Sleep(time.Second)
	// The command also prints the status when it fails because the backup is behind.
	output, failure := exec.CommandContext(ctx, r.ours, "bucket", "status", "--json", "--config", r.config()).Output()
	var status struct{ Synced time.Time }
	if err := json.Unmarshal(output, &status); err != nil {
		return time.Time{}, fmt.Errorf("bucket status: %w", errors.Join(failure, err))
	}
	return status.Synced, nil
}
