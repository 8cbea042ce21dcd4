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

// These are the repository that the benchmark "repository" fills, and the name of its copy.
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
		return c.PushRelease(ctx, filledRepository, fmt.Sprint("v", n), fmt.Sprint("v", n, ".0"))
	}},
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
)

// repositoryRun is one round of the commands that work on a whole repository, for one program.
type repositoryRun struct {
	kind
	options
	program string
	with    setup
	source  *server
	client  *load.Client
	tags    []string      // of filledRepository, sorted
	spent   time.Duration // the CPU time of all commands so far
	record  func(row string, cpu, elapsed float64)
}

// printRepository prints the CPU time and the duration of each row for each program.
func printRepository(ctx context.Context, o options, c comparison, out io.Writer) error {
	if _, ok := shapes[o.shape]; !ok {
		return errors.New("-shape: expected builds or releases")
	}
	kindOf := func(name, program string) kind {
		if o.cluster > 1 {
			return clustered(name, program, o.cluster, false)
		}
		return ours(name, program, 1)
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
	for _, i := range interleave(0, c.rounds, len(kinds)) {
		r := &repositoryRun{kind: kinds[i], options: o, program: programs[i], with: with}
		r.record = func(row string, cpu, elapsed float64) {
			c.say("%s, %s: %s CPU seconds", r.name, row, number(cpu))
			if samples[row] == nil {
				rows = append(rows, row)
				samples[row] = make([][]float64, 2*len(kinds))
			}
			samples[row][2*i] = append(samples[row][2*i], cpu)
			samples[row][2*i+1] = append(samples[row][2*i+1], elapsed)
		}
		if err := withServer(ctx, r.kind, with, func(s *server) error { return r.run(ctx, s) }); err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
	}
	for _, k := range kinds {
		columns = append(columns, k.name+", CPU seconds", k.name+", seconds")
	}
	printHead(out, fmt.Sprintf("%d tags of %s", o.images, o.shape), columns)
	for _, row := range rows {
		printRow(out, append([]string{row}, medianCells(samples[row])...))
	}
	return nil
}

func (r *repositoryRun) run(ctx context.Context, source *server) error {
	r.source = source
	r.client = load.NewClient(source.url)
	defer r.client.Close()
	r.client.LogIn()
	for _, part := range []func(context.Context) error{r.fill, r.measureReads, r.measureTransfers, r.measureChanges, r.measureTeams} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *repositoryRun) fill(ctx context.Context) (err error) {
	s := shapes[r.shape]
	err = r.measure("push", func() error {
		return inJobs(ctx, max(1, r.images/s.tagsPerPush), func(i int) error { return s.push(ctx, r.client, i) })
	}, r.source)
	if err != nil {
		return err
	}
	r.tags, err = r.client.Tags(ctx, filledRepository, "", 0, 0)
	return err
}

func (r *repositoryRun) measureReads(ctx context.Context) error {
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
	if err := r.measureCommand(ctx, "export", r.source, "export", export, "--config", r.source.config); err != nil {
		return err
	}
	for _, from := range []struct{ row, source string }{{"import of the export", export}, {"import from a URL", r.source.url}} {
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
	s := r.source
	if err := r.measureCommand(ctx, "copy", s, "copy", s.url, filledRepository, copiedRepository); err != nil {
		return err
	}
	if err := r.measureCommand(ctx, "repository rm", s, "repository", "rm", s.url, copiedRepository); err != nil {
		return err
	}
	if err := r.measureCommand(ctx, "undelete", s, "undelete", s.url, copiedRepository); err != nil {
		return err
	}
	return r.checkTags(ctx, s, copiedRepository)
}

func (r *repositoryRun) measureTeams(ctx context.Context) error {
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
		return map[string]any{"team": fmt.Sprint("existing", i), "lead": load.User, "adopt": true}
	})
	if err := createExisting(); err != nil {
		return err
	}
	create := post("/ui/teams/create", teamRequests, func(i int) map[string]any { return map[string]any{"team": fmt.Sprint("new", i)} })
	if err := r.measure(fmt.Sprintf("create %d teams beside %d", teamRequests, r.teams), create, r.source); err != nil {
		return err
	}
	add := post("/ui/teams/add", teamRequests, func(i int) map[string]any {
		return map[string]any{"team": fmt.Sprint("new", i), "member": load.User, "role": "developer"}
	})
	return r.measure("add a member to each", add, r.source)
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

// measure records the duration of work, and the CPU time of the servers and of the commands.
func (r *repositoryRun) measure(row string, work func() error, servers ...*server) error {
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
	return r.measure(row, func() error {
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
