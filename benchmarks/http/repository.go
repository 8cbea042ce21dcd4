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
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// These are the repository that the benchmark "repository" fills, and the prefix of its copies.
const (
	filledRepository = "bench/app"
	copiedRepository = "bench/copy"
)

// shape is a kind of content with which a repository is filled.
type shape struct {
	tagsPerPush int
	push        func(ctx context.Context, c *load.Client, n int) error
}

var shapes = map[string]shape{
	"builds": {1, func(ctx context.Context, c *load.Client, n int) error {
		b := load.NewBuild("", n)
		b.Repository = filledRepository
		return c.PushBuild(ctx, b)
	}},
	"releases": {2, func(ctx context.Context, c *load.Client, n int) error {
		_, err := pushRelease(ctx, c, n)
		return err
	}},
	"signed": {3, func(ctx context.Context, c *load.Client, n int) error {
		index, err := pushRelease(ctx, c, n)
		if err != nil {
			return err
		}
		// No rule verifies the signature, so any tiny image can stand for it.
		return c.PushImage(ctx, filledRepository, strings.Replace(index, ":", "-", 1)+".sig", load.NewTinyImage(index))
	}},
}

func pushRelease(ctx context.Context, c *load.Client, n int) (digest string, err error) {
	return c.PushRelease(ctx, filledRepository, fmt.Sprint("v", n), fmt.Sprint("v", n, ".0"))
}

const (
	repositoryRules = `policy:
  teams: {prefix: teams}
  access:
    - {name: operators, admin: [benchmark]}
    - {name: all, repositories: ["**"], pull: [benchmark], push: [benchmark], delete: [benchmark]}
`
	proposedRules = repositoryRules + `  retention: [{name: few, repositories: ["**"], tags: ["*"], newest: 10}]` + "\n"

	// teamRequests is the number of requests in each row about teams.
	teamRequests = 100

	pullInterval = 5 * time.Millisecond // of the other client, with -pulls
)

// repositoryRun runs the commands that work on a whole repository, for one program.
type repositoryRun struct {
	kind
	options
	program string
	round   int
	with    setup
	source  *server
	client  *load.Client
	tags    []string       // of filledRepository, sorted
	spent   time.Duration  // the CPU time of all commands so far
	wanted  *regexp.Regexp // matches the rows to print
	record  func(row string, cost, elapsed float64)
}

// printRepository prints the cost and the duration of each row for each program. The cost is the
// CPU time, or with -pulls the p99 of another client's pulls.
func printRepository(ctx context.Context, o options, c comparison, out io.Writer) error {
	if _, ok := shapes[o.shape]; !ok {
		return errors.New("-shape: expected builds, releases, or signed")
	}
	wanted, err := regexp.Compile(o.rows)
	if err != nil {
		return fmt.Errorf("-rows: %w", err)
	}
	unit := "CPU seconds"
	if o.pulls {
		unit = "p99 of pulls in ms"
	}
	kindOf := func(name, program string) kind {
		if o.cluster > 1 {
			return clustered(name, program, o.cluster, false)
		}
		return ours(name, program, o.groups)
	}
	kinds := []kind{kindOf("new", o.ours)}
	programs := []string{o.ours, o.old}
	if o.old != "" {
		kinds = append(kinds, kindOf("old", o.old))
	}
	with := setup{dir: c.dir, users: filepath.Join(c.dir, "htpasswd"), rules: repositoryRules}
	if err := writeUsers(with.users, load.User); err != nil {
		return err
	}
	var rows, columns []string
	samples := make(map[string][][]float64)
	runs := make([]*repositoryRun, len(kinds))
	for i := range kinds {
		r := &repositoryRun{kind: kinds[i], options: o, program: programs[i], with: with, wanted: wanted}
		r.record = func(row string, cost, elapsed float64) {
			c.say("%s, %s, %s: %s", r.name, row, unit, number(cost))
			if samples[row] == nil {
				rows = append(rows, row)
				samples[row] = make([][]float64, 2*len(kinds))
			}
			samples[row][2*i] = append(samples[row][2*i], cost)
			samples[row][2*i+1] = append(samples[row][2*i+1], elapsed)
		}
		runs[i] = r
	}
	if o.reuse {
		err = withFilled(ctx, runs, func() error { return inTurns(runs, c.rounds, func(r *repositoryRun) error { return r.run(ctx) }) })
	} else {
		err = inTurns(runs, c.rounds, func(r *repositoryRun) error {
			return withFilled(ctx, []*repositoryRun{r}, func() error { return r.run(ctx) })
		})
	}
	if err != nil {
		return err
	}
	for _, k := range kinds {
		columns = append(columns, k.name+", "+unit, k.name+", seconds")
	}
	if o.old != "" {
		columns = append(columns, "new / old, "+unit)
	}
	printHead(out, fmt.Sprintf("%d tags of %s", o.images, o.shape), columns)
	for _, row := range rows {
		cells := append([]string{row}, medianCells(samples[row])...)
		if o.old != "" {
			cells = append(cells, ratioCell(samples[row][0], samples[row][2]))
		}
		printRow(out, cells)
	}
	return nil
}

// ratioCell formats the median and the range of the rounds' ratios. It omits a round whose baseline
// was too short to measure.
func ratioCell(samples, baseline []float64) string {
	var ratios []float64
	for round, base := range baseline {
		if base > 0 {
			ratios = append(ratios, samples[round]/base)
		}
	}
	if len(ratios) == 0 {
		return ""
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
}

// wants reports whether -rows selects any of the rows. Other rows run only if a selected row needs
// their result.
func (r *repositoryRun) wants(rows ...string) bool {
	return slices.ContainsFunc(rows, r.wanted.MatchString)
}

// inTurns calls f for each run in each round.
func inTurns(runs []*repositoryRun, rounds int, f func(*repositoryRun) error) error {
	for round, i := range interleave(0, rounds, len(runs)) {
		runs[i].round = round
		if err := f(runs[i]); err != nil {
			return fmt.Errorf("%s: %w", runs[i].name, err)
		}
	}
	return nil
}

// withFilled starts and fills a registry for each run, calls use, and stops the registries.
func withFilled(ctx context.Context, runs []*repositoryRun, use func() error) error {
	if len(runs) == 0 {
		return use()
	}
	r := runs[0]
	return withServer(ctx, r.kind, r.with, func(source *server) error {
		r.source = source
		r.client = load.NewClient(source.url)
		defer r.client.Close()
		r.client.LogIn()
		if err := r.fill(ctx); err != nil {
			return err
		}
		return withFilled(ctx, runs[1:], use)
	})
}

func (r *repositoryRun) run(ctx context.Context) error {
	for _, part := range []func(context.Context) error{r.measureReads, r.measureTransfers, r.measureChanges, r.measureTeams} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *repositoryRun) fill(ctx context.Context) (err error) {
	s := shapes[r.shape]
	err = r.measure(ctx, "push", func() error {
		return inJobs(ctx, max(1, r.images/s.tagsPerPush), func(i int) error { return s.push(ctx, r.client, i) })
	}, r.source)
	if err != nil {
		return err
	}
	r.tags, err = r.client.Tags(ctx, filledRepository, "", 0, 0)
	return err
}

func (r *repositoryRun) measureReads(ctx context.Context) error {
	if !r.wants("local ls", "check-config --plan") {
		return nil
	}
	if err := r.measureCommand(ctx, "local ls", r.source, "ls", filledRepository, "--config", r.source.config); err != nil {
		return err
	}
	proposal := filepath.Join(r.with.dir, "proposal.yml")
	if err := os.WriteFile(proposal, r.with.configuration("127.0.0.1:5000", "elliptics: {embedded: data}\n"+proposedRules), 0o600); err != nil {
		return err
	}
	err := r.measureCommand(ctx, "check-config --plan", r.source, "check-config", proposal, "--plan", r.source.url)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 { // The plan has losses.
		return nil
	}
	return err
}

// measureTransfers copies the repository to empty registries.
func (r *repositoryRun) measureTransfers(ctx context.Context) error {
	export := filepath.Join(r.with.dir, "export")
	defer func() { _ = os.RemoveAll(export) }()
	if r.wants("export", "import of the export") {
		if err := r.measureCommand(ctx, "export", r.source, "export", export, "--config", r.source.config); err != nil {
			return err
		}
	}
	for _, from := range []struct{ row, source string }{{"import of the export", export}, {"import from a URL", r.source.url}} {
		if !r.wants(from.row) {
			continue
		}
		err := withServer(ctx, r.kind, r.with, func(target *server) error {
			if err := r.measureCommand(ctx, from.row, target, "import", from.source, filledRepository, "--config", target.config); err != nil {
				return err
			}
			return r.checkTags(ctx, target, filledRepository)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *repositoryRun) measureChanges(ctx context.Context) error {
	s, repository := r.source, filledRepository
	if r.wants("copy") {
		repository = fmt.Sprint(copiedRepository, "-", r.round)
		if err := r.measureCommand(ctx, "copy", s, "copy", s.url, filledRepository, repository); err != nil {
			return err
		}
	}
	if err := r.measureCommand(ctx, "repository rm", s, "repository", "rm", s.url, repository); err != nil {
		return err
	}
	if err := r.measureCommand(ctx, "undelete", s, "undelete", s.url, repository); err != nil {
		return err
	}
	return r.checkTags(ctx, s, repository)
}

func (r *repositoryRun) measureTeams(ctx context.Context) error {
	createRow, addRow := fmt.Sprintf("create %d teams beside %d", teamRequests, r.teams), "add a member to each"
	if !r.wants(createRow, addRow) {
		return nil
	}
	post := func(path string, n int, fields func(i int) map[string]any) func() error {
		return func() error {
			for i := range n {
				if err := r.client.Post(ctx, path, fields(i)); err != nil {
					return err
				}
			}
			return nil
		}
	}
	createExisting := post("/ui/teams/create", r.teams, func(i int) map[string]any {
		return map[string]any{"team": fmt.Sprintf("existing%d-%d", r.round, i), "lead": load.User, "adopt": true}
	})
	if err := createExisting(); err != nil {
		return err
	}
	newTeam := func(i int) string { return fmt.Sprintf("new%d-%d", r.round, i) }
	create := post("/ui/teams/create", teamRequests, func(i int) map[string]any { return map[string]any{"team": newTeam(i)} })
	if err := r.measure(ctx, createRow, create, r.source); err != nil {
		return err
	}
	add := post("/ui/teams/add", teamRequests, func(i int) map[string]any {
		return map[string]any{"team": newTeam(i), "member": load.User, "role": "developer"}
	})
	return r.measure(ctx, addRow, add, r.source)
}

// checkTags fails unless a repository has the same tags as the filled one.
func (r *repositoryRun) checkTags(ctx context.Context, s *server, repository string) error {
	client := load.NewClient(s.url)
	defer client.Close()
	client.LogIn()
	tags, err := client.Tags(ctx, repository, "", 0, 0)
	if err == nil && !slices.Equal(tags, r.tags) {
		err = fmt.Errorf("the %d tags of %s differ from the %d that were pushed", len(tags), repository, len(r.tags))
	}
	return err
}

// measure records the duration of work, and the CPU time of the servers and of the commands. The
// last of the servers is the one that work changes.
func (r *repositoryRun) measure(ctx context.Context, row string, work func() error, servers ...*server) error {
	if !r.wants(row) {
		return work()
	}
	if r.pulls {
		return r.measurePulls(ctx, row, work, servers[len(servers)-1])
	}
	var all server
	for _, s := range slices.Compact(servers) {
		all.processes = append(all.processes, s.processes...)
	}
	u := usage{server: &all}
	u.Begin()
	spent, began := r.spent, time.Now()
	err := work()
	u.End()
	r.record(row, u.after.cpu-u.before.cpu+(r.spent-spent).Seconds(), time.Since(began).Seconds())
	return errors.Join(err, u.err)
}

// measurePulls records the duration of work, and the p99 of the pulls of a tiny image meanwhile.
func (r *repositoryRun) measurePulls(ctx context.Context, row string, work func() error, s *server) error {
	const repository, tag = "bench/other", "latest"
	client := load.NewClient(s.url)
	defer client.Close()
	client.LogIn()
	image := load.NewTinyImage(repository)
	if err := client.PushImage(ctx, repository, tag, image); err != nil {
		return err
	}
	pulls := &probe{interval: pullInterval, send: func(ctx context.Context, _ int) error { return client.PullImage(ctx, repository, tag, image) }}
	stop := make(chan struct{})
	var pulling sync.WaitGroup
	pulling.Go(func() { pulls.run(ctx, stop) })
	began := time.Now()
	err := work()
	elapsed := time.Since(began)
	close(stop)
	pulling.Wait()
	r.record(row, pulls.percentile(99), elapsed.Seconds())
	if pulls.Failed > 0 {
		return errors.Join(err, fmt.Errorf("%s: %d pulls failed; the first error is %s", row, pulls.Failed, pulls.First))
	}
	return err
}

// measureCommand measures a command of the registry's program, which works on target.
func (r *repositoryRun) measureCommand(ctx context.Context, row string, target *server, args ...string) error {
	login := map[string]any{"auth": []byte(load.User + ":" + load.Password)} // JSON encodes bytes in Base64.
	logins, err := json.Marshal(map[string]any{"auths": map[string]any{r.source.addr(): login}})
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(r.with.dir, "config.json"), logins, 0o600); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, r.program, args...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+r.with.dir, "XDG_STATE_HOME="+os.DevNull)
	return r.measure(ctx, row, func() error {
		output, err := cmd.CombinedOutput()
		if cmd.ProcessState != nil {
			r.spent += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		}
		if err != nil {
			return fmt.Errorf("%s: %w\n%s", cmd, err, output[max(0, len(output)-2000):])
		}
		return nil
	}, r.source, target)
}
