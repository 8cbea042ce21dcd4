package main

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// These tests follow the rules that a backup carries for a lost configuration.

const (
	printPolicy = "bucket policy s3://images/production"
	otherSetup  = `remove the key "setup" once the file is right`
)

var setupLine = regexp.MustCompile(`(?m)^setup: .*\n`)

func immutableRule(name string) string {
	return "policy: {immutable: [{name: " + name + ", repositories: ['**'], tags: ['v*']}]}\n"
}

func TestRunbookForALostConfiguration(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newSiteWithTeams(t, fake)
	old.Configure("bucket: {", "bucket: {setup: lost, history: 30d, ")
	old.Configure("log: {", "log: {keep: 700d, ")
	old.startWithTeams()
	old.Run(0, "bucket sync")
	old.Stop()

	_, section, _ := strings.Cut(filetest.Read(t, repositoryRoot+"docs/runbooks/lost-disk.md"), "### If the configuration is lost")
	steps := strings.Split(strings.TrimSpace(strings.Split(section, "```")[1]), "\n$ ")[1:]
	require.Len(t, steps, 4)
	dir, address := t.TempDir(), porttest.Address(t)
	file := filepath.Join(dir, "config.yml")
	command := func(step string, more ...string) []string { return append(strings.Fields(step)[1:], more...) }
	run := func(status int, args []string) string {
		cmd := clitest.Program(t, bucketVariables(fake.Options.Endpoint), args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.Equal(t, status, clitest.ExitStatus(t, err), "%s", out)
		return string(out)
	}
	run(0, command(steps[0], "--tls", "proxy"))
	saved := run(0, command(steps[1]))
	require.Contains(t, saved, "They need these sections, which no backup holds: auth.htpasswd, auth.accounts\n")
	require.Contains(t, saved, "bucket:\n  history: 30d\nlog:\n  keep: 700d\n")
	require.Contains(t, run(cli.StatusUsage, command(steps[3], "--listen", address)), otherSetup, "the edit cannot be skipped")

	require.Equal(t, "$EDITOR config.yml", steps[2])
	text, _, _ := strings.Cut(filetest.Read(t, file), "\npolicy:")
	policy := regexp.MustCompile(`(?m)^policy:\n( .*\n)+`).FindString(saved)
	filetest.Write(t, file, strings.Replace(setupLine.ReplaceAllString(text, ""), "  restore: true", "  history: 30d\n  restore: true", 1)+"\n"+policy)
	filetest.Write(t, filepath.Join(dir, "htpasswd"), clitest.UsersWith(t, clitest.WorldPassword, teamUsers...))
	require.Equal(t, servertest.Load(t, old.File()).Config.Policy, servertest.Load(t, file).Config.Policy)
	serve := strings.Replace(steps[3], "config.yml", file, 1)
	server := clitest.StartProgram(t, bucketVariables(fake.Options.Endpoint), command(serve, "--listen", address)...)
	server.NextLine("stop with")
	api := registrytest.New(t, "http://"+address)
	clitest.Await(t, "readiness", func() bool { return api.Status("GET", "/readyz") == http.StatusOK })
	require.Equal(t, asLead, rightsIn("shop", api.As("lea", clitest.WorldPassword)))
	require.Equal(t, asOutsider, rightsIn("shop", api.As("other", clitest.WorldPassword)))
	server.Stop()
}

// However the teams come back, a new file from "init" does not give them to every login.
func TestNewFileFromInitOpensNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newSiteWithTeams(t, fake)
	old.startWithTeams()
	old.Run(0, "bucket sync")
	export := filepath.Join(t.TempDir(), "export")
	old.Run(0, "export "+export)
	old.Stop()

	env := bucketVariables(fake.Options.Endpoint)
	initialize := func(flags ...string) (file, data string) {
		settings, _ := clitest.Initialize(t, append(flags, "localhost", "--tls", "proxy")...)
		return settings.File, settings.Storage.Embedded
	}
	requireRefused := func(want string, args ...string) {
		t.Helper()
		require.Contains(t, clitest.RunProgram(t, env, args...).Expect(t, cli.StatusUsage).ErrOut, want)
	}
	serve := func(file string) []string { return []string{"serve", "--listen", "0", "--config", file} }

	file, _ := initialize()
	filetest.Write(t, file, filetest.Read(t, file)+"bucket: {url: 's3://images/production', restore: true}\n")
	requireRefused(otherSetup, serve(file)...)

	file, _ = initialize()
	for _, flag := range []string{"--tokens", "--logins-only"} {
		requireRefused("lets every login push or delete in teams/", "import", export, flag, "--config", file)
	}
	require.NotContains(t, clitest.MustRun(t, "ls", "--config", file).Out, "teams/")
	file, _ = initialize("--teams")
	clitest.MustRun(t, "import", export, "--tokens", "--config", file)

	file, data := initialize("--bucket", "s3://images/production")
	clitest.RunProgram(t, env, "restore", "s3://images/production", "--claim", "--tokens", "--data", data).Expect(t, 0)
	requireRefused(otherSetup, serve(file)...)

	const advice = "has had access rules, so the registry refuses this new file"
	for _, command := range [][]string{
		{"import", export, "--tokens"}, {"import", export, "--logins-only"}, {"restore", "s3://images/production", "--drill", "--tokens"},
	} {
		dir := t.TempDir()
		file, data = filepath.Join(dir, "config.yml"), filepath.Join(dir, config.DefaultData)
		if command[2] == "--logins-only" { // It creates no store.
			clitest.MustRun(t, "import", export, "--data", data)
		}
		clitest.RunProgram(t, env, append(command, "--data", data)...).Expect(t, 0)
		clitest.MustRun(t, "check-config", clitest.ConfigWith(t, "embedded: "+data))
		require.Contains(t, clitest.MustRun(t, "init", "localhost", "--tls", "proxy", "--config", file).Out, advice, command)
		requireRefused(otherSetup, serve(file)...)
	}
	require.NotContains(t, clitest.MustRun(t, "init", "localhost", "--tls", "proxy", "--config", filepath.Join(t.TempDir(), "config.yml")).Out, advice)

	file, _ = initialize()
	clitest.RunProgram(t, env, "restore", "s3://images/production", "--drill", "--tokens", "--config", file).Expect(t, 0)
	requireRefused(otherSetup, serve(file)...)

	file, data = initialize()
	require.NoError(t, os.Rename(filepath.Join(old.Dir, "data"), data))
	requireRefused(otherSetup, serve(file)...)
	require.Contains(t, clitest.MustFail(t, "check-config", file), otherSetup)
	filetest.Write(t, file, setupLine.ReplaceAllString(filetest.Read(t, file), ""))
	clitest.MustRun(t, "check-config", file)
}

// A pod without a volume recovers at each start, also at the one that brings it new rules.
func TestRecoveryAfterAChangeOfTheRules(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, setup := range []string{"", "setup: same, "} {
		fake := s3test.NewServer(t)
		for _, rule := range []string{"first", "second", "third"} {
			pod := newRecoveringSite(t, fake)
			pod.Configure("bucket: {", "bucket: {"+setup)
			pod.Configure("", immutableRule(rule))
			pod.Serve().Image("shop/app", rule, "anna", rule, nil)
			pod.API().Expect(http.StatusOK, "GET", "/v2/shop/app/manifests/first", nil)
			pod.Stop()
			require.Contains(t, pod.Run(0, printPolicy), rule)
		}
	}
}

func TestOnlyAServerChangesTheSavedRules(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewSite(t, servertest.BucketSection(fake.Options)+immutableRule("started"))
	require.Contains(t, site.Run(cli.StatusProblems, printPolicy), "check the prefix")
	site.Serve().Image("shop/app", "v1", "anna", "the app", nil)
	before := registrytest.Decode[struct{ Snapshot string }](t, site.Run(0, "bucket sync --json")).Snapshot
	site.Configure("started", "reloaded")
	require.NoError(t, site.Server.Reload())
	site.Stop()
	require.Contains(t, site.Run(0, printPolicy+" --snapshot "+before), "started")

	b := layout.New(fake.Client(t))
	newest := func() (layout.Name, *layout.Snapshot) {
		entries, err := b.Entries(t.Context())
		require.NoError(t, err)
		name := entries[len(entries)-1].Name
		snapshot, err := b.ReadSnapshot(t.Context(), name)
		require.NoError(t, err)
		return name, snapshot
	}
	requireCarried := func(step string) {
		_, snapshot := newest()
		require.Contains(t, snapshot.Settings.YAML, "reloaded", step)
	}
	requireCarried("a reload")
	site.Configure("reloaded", "edited")
	site.Run(0, "bucket sync")
	requireCarried("a command")

	name, snapshot := newest()
	snapshot.Settings = nil // as an earlier version writes it
	require.NoError(t, b.WriteSnapshot(t.Context(), name, snapshot))
	require.Contains(t, site.Run(0, printPolicy), "reloaded")

	clitest.NewBucketSite(t, fake).Run(0, claimBackup+" --snapshot "+before)
	requireCarried("going back in time")

	env := append(bucketVariables(fake.Options.Endpoint), "REGISTRY_BUCKET_ASKOWNER=false")
	data := filepath.Join(t.TempDir(), "data")
	server := clitest.StartProgram(t, env, "serve", "--data", data, "--bucket", "s3://images/production", "--restore", "--listen", porttest.Address(t))
	server.NextLine("stop with")
	server.Stop()
	requireCarried("a server without a file")
	_, err := os.Stat(filepath.Join(data, "protections.json"))
	require.ErrorIs(t, err, os.ErrNotExist, "the saved rules never take effect")
}

func TestRecoveryWithAnotherSetupClaimsNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := backupWith(t, "")
	b := layout.New(fake.Client(t))
	before, err := b.Entries(t.Context())
	require.NoError(t, err)
	newSite := func() *clitest.Site {
		site := newRecoveringSite(t, fake)
		site.Configure("bucket: {", "bucket: {setup: new, ")
		return site
	}
	require.ErrorContains(t, newSite().Start(), otherSetup)
	site := newSite()
	require.Contains(t, clitest.Run(t, "check-config", "--connect", site.File()).ErrOut, otherSetup)
	require.Contains(t, site.Run(cli.StatusUsage, claimBackup), otherSetup)
	site.Run(0, "restore s3://images/production --drill")
	require.Contains(t, site.Run(cli.StatusUsage, "bucket claim"), otherSetup)
	after, err := b.Entries(t.Context())
	require.NoError(t, err)
	require.Equal(t, before, after)

	site.Configure("setup: new, ", "")
	site.Run(0, "bucket claim")
}

func TestRestoreFlagNeedsABackupOnlyOnAnEmptyRegistry(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	site := newRecoveringSite(t, s3test.NewServer(t))
	site.Configure("level: error", "level: info")
	serve := []string{"serve", "--config", site.File(), "--restore"}
	for range 2 {
		r := clitest.RunProgram(t, nil, serve...)
		require.NotZero(t, r.Status)
		require.Contains(t, r.ErrOut, "holds no backup of a registry; check the prefix")
	}

	var log logtest.Buffer
	site.Log = slog.NewTextHandler(&log, nil)
	site.Serve().Image("shop/app", "v1", "anna", "the app", nil)
	site.Stop()
	require.Contains(t, log.String(), "the prefix holds no backup")

	site.Configure("images/production", "images/unused")
	server := clitest.StartProgram(t, nil, serve...)
	server.NextLine("stop with")
	server.Stop()
}
