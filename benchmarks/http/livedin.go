package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// This file measures how the cost of each operation grows with the number of images. This project's
// registry enforces all rules of a company. The others run with TLS, but without rules or logins.

const (
	roomyQuota = "500GiB"
	fullQuota  = "4KiB"
	// buildsPerRound is the number of images that one round pushes and deletes, with -counts 1.
	buildsPerRound = 400
	// cheapFactor makes cheap operations more frequent, because /proc counts CPU time in ticks.
	cheapFactor = 10
	jobs        = 8
	// maxPeerImages is the size beyond which the other registries, which would take hours, stop.
	maxPeerImages = 10_000
)

// parseSizes parses "1000,10000".
func parseSizes(text string) (sizes []int, err error) {
	least := load.BuildRepositories
	for part := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(part)
		if err != nil || n < least {
			return nil, fmt.Errorf("%q is not a number of at least %d", part, least)
		}
		sizes = append(sizes, n)
		least = n + 1
	}
	return sizes, nil
}

// livedIn is one registry of the benchmark.
type livedIn struct {
	kind
	*company
	server      *server
	config      string
	token       string
	robot, user *load.Client

	maxImages     int // the size at which the registry stops growing
	batch         int // the number of images in a round
	stored, built int // the numbers of images that the registry holds, and that were ever pushed
	record        func(row string, value float64)
}

// printLivedIn prints a table for each size that -sizes lists.
func printLivedIn(ctx context.Context, o options, c comparison, out io.Writer) (err error) {
	company, err := newCompany(c.dir, o.teams, o.bucket)
	if err != nil {
		return err
	}
	// A machine's speed drifts while a registry is filled. The first registry therefore has a twin
	// that stays small, and takes turns with it.
	twin := c.kinds[0]
	twin.name += "-small"
	c.kinds = slices.Insert(c.kinds, 0, twin)
	var registries []*livedIn
	for _, k := range c.kinds {
		r := &livedIn{kind: k, company: company, maxImages: math.MaxInt, batch: max(1, int(buildsPerRound*o.counts))}
		defer func() { err = errors.Join(err, r.stop()) }()
		registries = append(registries, r)
	}
	registries[0].maxImages = o.sizes[0]
	for _, size := range o.sizes {
		var rows []string
		samples := make(map[string][][]float64)
		for i, r := range registries {
			r.record = func(row string, value float64) {
				c.say("  %s: %s", row, number(value))
				if samples[row] == nil {
					rows = append(rows, row)
					samples[row] = make([][]float64, len(registries))
				}
				samples[row][i] = append(samples[row][i], value)
			}
		}
		if err := measureLivedIn(ctx, c, registries, size); err != nil {
			return err
		}
		printHead(out, fmt.Sprint(size, " images"), names(c.kinds))
		for _, row := range rows {
			printRow(out, append([]string{row}, medianCells(samples[row])...))
		}
		fmt.Fprintln(out)
	}
	return nil
}

// medianCells formats the median of each column, and leaves the columns without samples empty.
func medianCells(columns [][]float64) []string {
	cells := make([]string, len(columns))
	for i, samples := range columns {
		if len(samples) > 0 {
			cells[i] = number(median(samples))
		}
	}
	return cells
}

func measureLivedIn(ctx context.Context, c comparison, registries []*livedIn, size int) error {
	for _, stage := range []struct {
		name       string
		rounds     int
		needsRules bool
		run        func(*livedIn, context.Context) error
	}{
		{"filling", 1, false, func(r *livedIn, ctx context.Context) error { return r.fill(ctx, min(size, r.maxImages)) }},
		{"reads", c.rounds, false, (*livedIn).measureReads},
		{"writes", c.rounds, false, (*livedIn).measureWrites},
		{"memory", 1, false, func(r *livedIn, _ context.Context) error { return r.measureMemory("peak RSS, MiB") }},
		{"garbage collection", 1, true, func(r *livedIn, ctx context.Context) error { return r.measureCollection(ctx, c.rounds*r.batch) }},
		{"first refusal", 1, true, (*livedIn).measureFirstRefusal},
		{"refusals", c.rounds, true, func(r *livedIn, ctx context.Context) error { return r.measureRefusals(ctx, "refused push", r.batch) }},
		{"memory", 1, true, func(r *livedIn, _ context.Context) error {
			return r.measureMemory("peak RSS after a restart and a recount, MiB")
		}},
	} {
		for round, i := range interleave(0, stage.rounds, len(registries)) {
			r := registries[i]
			isPeer := r.server != nil && !r.hasRules()
			if isPeer && (stage.needsRules || size > maxPeerImages) || size == r.maxImages {
				continue
			}
			c.say("%d images, %s, round %d, %s", size, stage.name, round+1, r.name)
			if err := stage.run(r, ctx); err != nil {
				return fmt.Errorf("%s, %s: %w", r.name, stage.name, err)
			}
		}
	}
	return nil
}

func (r *livedIn) hasRules() bool { return r.server.program != "" }

func (r *livedIn) build(n int) load.Build { return load.NewBuild(r.busyTeam(), n) }

func (r *livedIn) stop() error {
	if r.server == nil {
		return nil
	}
	r.robot.Close()
	r.user.Close()
	return r.server.stop()
}

// restart is like launch, but also waits for the background work that follows a start.
func (r *livedIn) restart(ctx context.Context, quota string) error {
	if err := r.launch(ctx, quota); err != nil {
		return err
	}
	_, err := r.server.awaitIdle(ctx)
	return err
}

// launch stops the registry if it runs, and starts it on its existing data, with the given quota.
func (r *livedIn) launch(ctx context.Context, quota string) error {
	with := r.setup(r.name, quota)
	if err := errors.Join(r.stop(), os.MkdirAll(with.dir, 0o700)); err != nil {
		return err
	}
	s, err := r.start(ctx, with)
	if err != nil {
		return err
	}
	r.server = s
	r.config = filepath.Join(with.dir, "config.yml")
	r.robot = load.NewTLSClient(s.url, r.cert.clientConfig(), load.HTTP1)
	r.user = load.NewTLSClient(s.url, r.cert.clientConfig(), load.HTTP1)
	if !r.hasRules() {
		return nil
	}
	if r.token == "" {
		r.token, _, err = r.command(ctx, "token", "create", "--for", "robot:"+r.busyTeam())
	}
	r.robot.UseToken(r.token)
	r.user.LogIn()
	return err
}

// command runs a command of the registry's program, and returns its output and its CPU time.
func (r *livedIn) command(ctx context.Context, args ...string) (string, time.Duration, error) {
	cmd := exec.CommandContext(ctx, r.server.program, append(args, "--config", r.config)...)
	var messages strings.Builder
	cmd.Stderr = &messages
	output, err := cmd.Output()
	if err != nil {
		return "", 0, fmt.Errorf("%s: %w\n%s", cmd, err, &messages)
	}
	return strings.TrimSpace(string(output)), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}

// fill pushes images until the registry holds the given number. The first image of each repository
// is signed, and gets an immutable tag.
func (r *livedIn) fill(ctx context.Context, size int) error {
	if r.server == nil || r.hasRules() {
		if err := r.restart(ctx, roomyQuota); err != nil {
			return err
		}
	}
	if size == r.stored {
		return nil
	}
	first := r.built
	r.built += size - r.stored
	r.stored = size
	return r.measure(ctx, "push, mean since the previous size", r.built-first, func(i int) error {
		b := r.build(first + i)
		if err := r.robot.PushBuild(ctx, b); err != nil {
			return err
		}
		if first+i >= load.BuildRepositories {
			return nil
		}
		return errors.Join(r.robot.Sign(ctx, b, r.signer), r.robot.PutManifest(ctx, b.Repository, "v1", b.Image))
	})
}

// inJobs calls f with the numbers below n, from several goroutines, until a call fails.
func inJobs(ctx context.Context, n int, f func(i int) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(jobs)
	for i := 0; i < n && running.Err() == nil; i++ {
		g.Go(func() error { return f(i) })
	}
	return errors.Join(g.Wait(), ctx.Err())
}

// measure records the server's CPU time for each of n operations.
func (r *livedIn) measure(ctx context.Context, name string, n int, operation func(i int) error) error {
	seconds, err := r.server.cpuDuring(ctx, func() error { return inJobs(ctx, n, operation) })
	r.record(name+", CPU ms", 1000*seconds/float64(n))
	return err
}

// cpuDuring returns the server's CPU time for f, and for the background work that follows it.
func (s *server) cpuDuring(ctx context.Context, f func() error) (seconds float64, err error) {
	before, err := s.counters()
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	after, err := s.awaitIdle(ctx)
	return after - before.cpu, err
}

// awaitIdle waits until the server's background work has ended, and returns its total CPU time.
func (s *server) awaitIdle(ctx context.Context) (seconds float64, err error) {
	const (
		window   = 1500 * time.Millisecond // longer than the backup takes to notice a change
		idleCost = 0.045                   // the CPU seconds that an idle server may use in a window
	)
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for last := -1.0; ; {
		now, err := s.counters()
		if err != nil {
			return now.cpu, err
		}
		if s.program == "" || now.cpu-last < idleCost {
			return now.cpu, nil
		}
		last = now.cpu
		select {
		case <-time.After(window):
		case <-ctx.Done():
			return 0, fmt.Errorf("the server does not become idle: %w", context.Cause(ctx))
		}
	}
}

// measureWrites deletes the images that it pushes, so that each round finds the same number.
func (r *livedIn) measureWrites(ctx context.Context) error {
	first := r.built
	r.built += r.batch
	seconds, err := r.server.cpuDuring(ctx, func() error {
		began := time.Now()
		err := inJobs(ctx, r.batch, func(i int) error { return r.robot.PushBuild(ctx, r.build(first+i)) })
		r.record("pushes per second", float64(r.batch)/time.Since(began).Seconds())
		return err
	})
	if err != nil {
		return err
	}
	r.record("push, CPU ms", 1000*seconds/float64(r.batch))
	return r.measure(ctx, "deletion", r.batch, func(i int) error {
		b := r.build(first + i)
		return r.robot.DeleteManifest(ctx, b.Repository, b.Image)
	})
}

// measureReads has rounds of its own, because the backup of a write can begin 20 seconds later.
func (r *livedIn) measureReads(ctx context.Context) error {
	err := errors.Join(
		r.measure(ctx, "pull", r.batch, func(i int) error {
			b := r.build(i % load.BuildRepositories)
			return r.user.PullImage(ctx, b.Repository, "v1", b.Image)
		}),
		r.measure(ctx, "HEAD", cheapFactor*r.batch, func(i int) error {
			b := r.build(i % load.BuildRepositories)
			return r.user.HeadManifest(ctx, b.Repository, "v1", b.Image)
		}),
	)
	if err != nil {
		return err
	}
	if !r.hasRules() {
		return nil
	}
	repository := r.build(0).Repository
	return r.measure(ctx, "login", cheapFactor*r.batch, func(int) error { return r.robot.FetchToken(ctx, repository) })
}

func (r *livedIn) measureMemory(row string) error {
	c, err := r.server.counters()
	r.record(row, float64(c.peak>>20))
	return err
}

// measureCollection runs "garbage-collect --now" twice, and counts the CPU time of both the server
// and the command. The second run finds no garbage, so it shows the cost that any run has.
func (r *livedIn) measureCollection(ctx context.Context, deleted int) error {
	var millis [2]float64
	for run := range millis {
		var command time.Duration
		seconds, err := r.server.cpuDuring(ctx, func() (err error) {
			_, command, err = r.command(ctx, "garbage-collect", "--now", "--quiet")
			return err
		})
		if err != nil {
			return err
		}
		millis[run] = 1000 * (seconds + command.Seconds())
	}
	r.record("garbage-collect --now, CPU ms for each removed image", millis[0]/float64(deleted))
	r.record("a second run without garbage, CPU seconds", millis[1]/1000)
	return nil
}

// measureFirstRefusal lowers the quota. The next push makes the registry recount it.
func (r *livedIn) measureFirstRefusal(ctx context.Context) error {
	if err := r.restart(ctx, fullQuota); err != nil {
		return err
	}
	return r.measureRefusals(ctx, "first refused push, with the recount", 1)
}

func (r *livedIn) measureRefusals(ctx context.Context, name string, n int) error {
	return r.measure(ctx, name, n, func(i int) error {
		err := r.robot.PushBuild(ctx, r.build(r.built+i))
		if refusal, ok := errors.AsType[*load.StatusError](err); ok && strings.Contains(refusal.Body, "quota exceeded") {
			return nil
		}
		return errors.Join(errors.New("the full quota did not refuse a push"), err)
	})
}
