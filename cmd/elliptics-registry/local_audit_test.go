package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Commands record their changes in the audit log. Dry runs record nothing.
func TestCommandsAreAudited(t *testing.T) {
	var app, leak v1.Descriptor
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		app = p.Image("shop/app", "1.0", "anna", "the app", nil)
		leak = p.Image("shop/leak", "1.0", "anna", "a password", nil)
		p.Image("shop/old", "1.0", "anna", "an old app", nil)
	})
	log := filepath.Join(dir, "audit.log")
	t.Setenv("REGISTRY_LOG_AUDIT", log)
	run := func(args ...string) string {
		t.Helper()
		return clitest.RunIn(t, dir, args...).Out
	}
	run("rm", "--dry-run", "shop/app:1.0")
	run("rm", "shop/app:1.0")
	run("undelete", "shop/app@"+string(app.Digest))
	run("undelete", "shop/app@"+string(app.Digest)) // a repeated undelete changes nothing
	run("purge", "--yes", "shop/leak@"+string(leak.Digest))
	run("repository", "rm", "shop/old")
	other := clitest.Upstream(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "bert", "another app", nil) })
	run("import", "--overwrite", "--dry-run", other, "shop/app")
	run("import", "--overwrite", other, "shop/app")
	run("import", "--overwrite", other, "shop/app") // a repeated import changes nothing
	secret := strings.TrimSpace(run("token", "create", "--for", "robot:ci", "--actions", "pull"))
	run("token", "revoke", secret)

	text := filetest.Read(t, log)
	require.NotContains(t, text, secret)
	var got []string
	for line := range strings.Lines(text) {
		r := registrytest.Decode[access.Record](t, line)
		require.Equal(t, local.SystemUser(), r.User)
		got = append(got, strings.TrimSpace(fmt.Sprint(r.Action, " ", r.Repository, r.For, " ", r.Reason)))
	}
	require.Equal(t, []string{
		"delete shop/app", "undelete shop/app", "undelete shop/app failed", "purge shop/leak", "delete shop/old", "delete shop/old",
		"push shop/app", "token create robot:ci", "token revoke robot:ci",
	}, got)
}

// If the registry writes its audit log to standard output, commands cannot append to that log.
// Their audit records must still not be lost.
func TestAuditOfCommandsWithoutAFile(t *testing.T) {
	t.Parallel()
	dir := clitest.Serving(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	r := clitest.RunProgram(t, []string{"REGISTRY_LOG_AUDIT=stdout"}, "rm", "--json", "shop/app:1.0", "--config", filepath.Join(dir, "registry.yml"))
	require.Zero(t, r.Status, r.ErrOut)
	require.True(t, json.Valid([]byte(r.Out)), "%s", r.Out)
	record := registrytest.Decode[access.Record](t, r.ErrOut)
	require.Equal(t, "delete shop/app", record.Action+" "+record.Repository)
	require.Equal(t, local.SystemUser(), record.User)
}

// Deletions by a retention rule are audited together with the rule, except in a dry run.
func TestRetentionIsAudited(t *testing.T) {
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		p.Image("ci/app", "1", "anna", "old", nil)
		p.Image("ci/app", "2", "anna", "new", nil)
	})
	log := filepath.Join(dir, "audit.log")
	rule := "policy: {retention: [{name: newest, repositories: ['**'], tags: ['*'], newest: 1}]}\n"
	servertest.Edit(t, filepath.Join(dir, "registry.yml"), clitest.TranscriptRules, rule)
	t.Setenv("REGISTRY_LOG_AUDIT", log)
	dry := clitest.RunIn(t, dir, "garbage-collect", "--dry-run")
	require.Contains(t, dry.Out, "ci/app:1", dry.ErrOut)
	require.NoFileExists(t, log)
	clitest.RunIn(t, dir, "garbage-collect")
	r := registrytest.Decode[access.Record](t, filetest.Read(t, log))
	require.Equal(t, "delete (rule newest) ci/app [1]", fmt.Sprint(r.Action, " ", r.User, " ", r.Repository, " ", r.Tags))
}

// With --data, a command lacks the server's configuration, and finds the trail in the directory.
func TestCommandWithDataWritesToAnExistingTrail(t *testing.T) {
	t.Parallel()
	_, settings := clitest.Stopped(t, func(p *clitest.Pusher) {
		p.Image("shop/app", "1", "anna", "the app", nil)
		p.Image("shop/app", "2", "anna", "the next app", nil)
	})
	data := settings.Storage.Embedded
	dir := filepath.Join(data, "audit")
	clitest.Run(t, "rm", "shop/app:1", "--data", data).Expect(t, 0)
	require.NoDirExists(t, dir)
	require.NotContains(t, clitest.Run(t, "du", "--data", data).Expect(t, 0).Out, "audit trail")

	require.NoError(t, os.Mkdir(dir, 0o750))
	clitest.Run(t, "rm", "shop/app:2", "--data", data).Expect(t, 0)
	files, err := filepath.Glob(filepath.Join(dir, "2*", "changes-*-command"))
	require.NoError(t, err)
	require.Len(t, files, 1)
	line := filetest.Read(t, files[0])
	require.Contains(t, line, `"repository":"shop/app","tags":["2"]`)
	require.Contains(t, clitest.Run(t, "du", "--data", data).Expect(t, 0).Out, fmt.Sprintf("audit trail on the disk: %d B\n", len(line)))
}
