package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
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
	buildsPerRound = 200
	// cheapFactor makes cheap operations more frequent, because /proc counts CPU time in ticks.
	cheapFactor = 10
	jobs        = 8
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
		least = n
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

	batch         int // the number of images in a round
	stored, built int // the numbers of images that the registry holds, and that were ever pushed
	record        func(row string, value float64)
}

// runLivedIn prints a table for each size that -lived-in lists.
func runLivedIn(ctx context.Context, o options, c comparison, out io.Writer) (err error) {
	if o.reuse || o.cluster > 1 {
		return errors.New("-lived-in cannot be combined with -reuse or -cluster")
	}
	company, err := newCompany(c.dir, o.teams, o.bucket)
	if err != nil {
		return err
	}
	var registries []*livedIn
	for _, k := range c.kinds {
		r := &livedIn{kind: k, company: company, batch: max(1, int(buildsPerRound*o.counts))}
		defer func() { err = errors.Join(err, r.stop()) }()
		registries = append(registries, r)
	}
	for _, size := range o.livedIn {
		var rows []string
		samples := make(map[string][][]float64)
		for i, r := range registries {
			r.record = func(row string, value float64) {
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
		{"filling", 1, false, func(r *livedIn, ctx context.Context) error { return r.fill(ctx, size) }},
		{"requests", c.rounds, false, (*livedIn).measureRequests},
		{"memory", 1, false, (*livedIn).measureMemory},
		{"garbage collection", 1, true, func(r *livedIn, ctx context.Context) error { return r.measureCollection(ctx, c.rounds*r.batch) }},
		{"refusals", c.rounds, true, (*livedIn).measureRefusals},
	} {
		for round, i := range interleave(0, stage.rounds, len(registries)) {
			r := registries[i]
			if stage.needsRules && !r.hasRules() {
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

// restart starts the registry on its existing data, with the given quota.
func (r *livedIn) restart(ctx context.Context, quota string) error {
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
	first := r.built
	r.built += size - r.stored
	r.stored = size
	return inJobs(ctx, r.built-first, func(i int) error {
		b := r.build(first + i)
		if err := r.robot.PushBuild(ctx, b); err != nil || first+i >= load.BuildRepositories {
			return err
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
	seconds, err := r.cpuDuring(func() error { return inJobs(ctx, n, operation) })
	r.record(name+", CPU ms", 1000*seconds/float64(n))
	return err
}

func (r *livedIn) cpuDuring(f func() error) (seconds float64, err error) {
	before, err := r.server.counters()
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	after, err := r.server.counters()
	return after.cpu - before.cpu, err
}

// measureRequests deletes the images that it pushes, so that each round finds the same number.
func (r *livedIn) measureRequests(ctx context.Context) error {
	first := r.built
	r.built += r.batch
	began := time.Now()
	if err := r.measure(ctx, "push", r.batch, func(i int) error { return r.robot.PushBuild(ctx, r.build(first+i)) }); err != nil {
		return err
	}
	r.record("pushes per second", float64(r.batch)/time.Since(began).Seconds())
	err := errors.Join(
		r.measure(ctx, "pull", r.batch, func(i int) error {
			b := r.build(i % load.BuildRepositories)
			return r.user.PullImage(ctx, b.Repository, "v1", b.Image)
		}),
		r.measure(ctx, "HEAD", cheapFactor*r.batch, func(i int) error {
			b := r.build(i % load.BuildRepositories)
			return r.user.HeadManifest(ctx, b.Repository, "v1", b.Image)
		}),
		r.measure(ctx, "deletion", r.batch, func(i int) error {
			b := r.build(first + i)
			return r.robot.DeleteManifest(ctx, b.Repository, b.Image)
		}),
	)
	if err != nil || !r.hasRules() {
		return err
	}
	repository := r.build(0).Repository
	return r.measure(ctx, "login", cheapFactor*r.batch, func(int) error { return r.robot.FetchToken(ctx, repository) })
}

func (r *livedIn) measureMemory(context.Context) error {
	c, err := r.server.counters()
	r.record("peak RSS, MiB", float64(c.peak>>20))
	return err
}

// measureCollection runs "garbage-collect --now" twice, and counts the CPU time of both the server
// and the command. The second run finds no garbage, so it shows the cost that any run has.
func (r *livedIn) measureCollection(ctx context.Context, deleted int) error {
	var millis [2]float64
	for run := range millis {
		var command time.Duration
		seconds, err := r.cpuDuring(func() (err error) {
			_, command, err = r.command(ctx, "garbage-collect", "--now", "--quiet")
			return err
		})
		if err != nil {
			return err
		}
		millis[run] = 1000 * (seconds + command.Seconds())
	}
	r.record("garbage-collect --now without garbage, CPU ms", millis[1])
	r.record("its further cost for each removed image, CPU ms", (millis[0]-millis[1])/float64(deleted))
	return nil
}

func (r *livedIn) measureRefusals(ctx context.Context) error {
	if err := r.restart(ctx, fullQuota); err != nil {
		return err
	}
	push := func(i int) error {
		err := r.robot.PushBuild(ctx, r.build(r.built+i))
		if refusal, ok := errors.AsType[*load.StatusError](err); ok && strings.Contains(refusal.Body, "quota exceeded") {
			return nil
		}
		return errors.Join(errors.New("the full quota did not refuse a push"), err)
	}
	return errors.Join(r.measure(ctx, "first refused push after a start", 1, push), r.measure(ctx, "refused push", max(1, r.batch/4), push))
}
