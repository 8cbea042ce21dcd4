package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// serveOnce starts and stops the registry of a configuration file, and calls during in between.
func serveOnce(t *testing.T, file string, during func(*server.Server)) {
	registry := servertest.New(t, servertest.Load(t, file), slog.New(slog.DiscardHandler))
	during(registry)
	servertest.Run(t, registry).Stop()
}

// With only --data, no command deletes an immutable tag, exceeds a quota, or runs retention.
func TestEveryCommandObeysTheRegistrysProtections(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var release v1.Descriptor
	dir, settings := clitest.Stopped(t, func(p *clitest.Pusher) {
		release = p.Image("team/app", "v1", "anna", "released", nil)
		p.Delete("shop/app", p.Image("shop/app", "deleted", "anna", "deleted", nil), "anna")
		p.Image("shop/app", "1", "anna", "the app", nil)
	})
	other, _ := clitest.Stopped(t, func(p *clitest.Pusher) { p.Image("shop/app", "imported", "anna", "imported", nil) })
	export, file := filepath.Join(other, "export"), filepath.Join(dir, "registry.yml")
	require.Zero(t, clitest.RunIn(t, other, "export", export).Status)
	servertest.Edit(t, file, "sync: none", "sync: none, keepdeleted: 240h")
	servertest.Edit(t, file, "  retention:", "  quotas: [{name: one, repositories: [shop/app], tags: 1}]\n  retention:")
	serveOnce(t, file, func(*server.Server) {})
	run := func(line string) clitest.Result {
		return clitest.Run(t, append(strings.Fields(line), "--data", settings.Storage.Embedded)...)
	}
	nightly, _ := clitest.Stopped(t, func(p *clitest.Pusher) {
		for _, tag := range []string{"nightly-1", "nightly-2", "nightly-3"} {
			p.Image("ci/app", tag, "anna", tag, nil)
		}
	})
	require.Zero(t, clitest.RunIn(t, nightly, "export", filepath.Join(nightly, "export")).Status)
	require.Zero(t, run("import "+filepath.Join(nightly, "export")).Status)

	// Each attempt has its arguments, and the refusal that it must meet, if any.
	attempts := map[string][2]string{
		"rm":              {"team/app:v1", "immutable"},
		"repository rm":   {"team/app", "immutable"},
		"purge":           {"team/app@" + string(release.Digest) + " --yes", "immutable"},
		"undelete":        {"shop/app:deleted", "quota"},
		"import":          {export, "quota"},
		"garbage-collect": {},
		"fsck":            {"--repair"},
		"repair":          {},
		"scrub":           {},
	}
	exempt := []string{
		"serve", "restore", // These define the registry, instead of obeying it.
		"elliptics", "node", "merge", "cluster", // These work on records, below images.
		"token", "block", "bucket", "status", "dismiss", "health", "check-access", // These change no tag.
		"mirror", "follow", // These copy nothing without their section of the configuration.
		"import-v1", // It needs an old registry, and opens the store as "import" does.
	}
	tags := func() (all string) {
		for _, repository := range []string{"team/app", "shop/app", "ci/app"} {
			all += run("ls --json " + repository).Out
		}
		return all
	}
	before := tags()
	require.Contains(t, before, "nightly-1")
	clitest.EachCommand(rootcmd.New(), func(cmd *cobra.Command, name string) {
		attempt, isAttempted := attempts[name]
		if !isAttempted {
			if cmd.Flag("data") != nil && !cli.OnlyReads(cmd) {
				require.Contains(t, exempt, strings.Fields(name)[0], "add an attempt for %q", name)
			}
			return
		}
		r := run(name + " " + attempt[0])
		require.Equal(t, attempt[1] == "", r.Status == 0, "%s: %s%s", name, r.Out, r.ErrOut)
		require.Contains(t, r.Out+r.ErrOut, attempt[1], name)
		require.Equal(t, before, tags(), name)
	})

	removal := registrytest.Decode[imageadmin.ImageRemoval](t, run("rm shop/app:1 --json").Out)
	require.Greater(t, time.Until(*removal.Until), 9*24*time.Hour, "keepdeleted applies")
}

func TestProtectionsFollowTheConfiguration(t *testing.T) {
	t.Parallel()
	dir, settings := clitest.Stopped(t, func(p *clitest.Pusher) { p.Image("team/app", "v1", "anna", "released", nil) })
	file, data := filepath.Join(dir, "registry.yml"), settings.Storage.Embedded
	remove := func() clitest.Result { return clitest.Run(t, "rm", "team/app:v1", "--dry-run", "--data", data) }
	serveOnce(t, file, func(registry *server.Server) {
		require.Equal(t, cli.StatusProblems, remove().Status)
		servertest.Edit(t, file, clitest.TranscriptRules, "")
		clitest.ReloadServer(t, registry)
		require.Zero(t, remove().Status)
	})

	// Later versions must read this file as it is written today.
	recorded := filepath.Join(data, "protections.json")
	filetest.Write(t, recorded, `{"immutable": [{"Name": "a", "Repositories": ["**"], "Tags": ["*"], "Except": null}]}`)
	require.Contains(t, remove().ErrOut, "immutable")

	filetest.Write(t, recorded, "{")
	require.Contains(t, remove().ErrOut, "give the registry's configuration with --config")
	require.Zero(t, clitest.Run(t, "ls", "--data", data).Status, "damaged rules do not prevent reading")
}

func TestUnwrittenProtectionsAreAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	site := clitest.NewSite(t, "")
	site.Serve().Image("shop/app", "v1", "anna", "released", nil)
	obstacle := filepath.Join(site.Dir, "data", "protections.json")
	clitest.WriteWithParents(t, filepath.Join(obstacle, "file"), "")
	site.Configure("", "policy: {immutable: [{name: releases, repositories: ['**'], tags: ['v*']}]}\n")
	require.NoError(t, site.Server.Reload())
	problemtest.Registry{URL: site.Base}.Rehearse(t, "protections-not-stored", func(problem.Problem) {
		require.NoError(t, os.RemoveAll(obstacle))
	})
	require.Contains(t, clitest.Run(t, "rm", "shop/app:v1", "--dry-run", "--data", filepath.Dir(obstacle)).ErrOut, "immutable")
}
