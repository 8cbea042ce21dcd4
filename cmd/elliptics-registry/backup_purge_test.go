package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// If a backup holds content that has since been purged, "import" reports that content and skips it,
// unless the operator asks for it.
func TestImportSkipsPurgedContent(t *testing.T) {
	t.Parallel()
	layer := func(content string) string { return string(digest.FromString(content)) }
	var leaked, attestation, sibling string
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		clean := p.Image("app", "1.0", "anna", "harmless", nil)
		attestation = string(p.Image("app", "", "anna", "a key in an attestation", &clean).Digest)
		leaked = string(p.Image("app", "1.1", "anna", "a password", nil).Digest)
		m, err := p.Store.Manifest(t.Context(), "app", digest.Digest(leaked))
		require.NoError(t, err)
		sameLayer := registrytest.Decode[v1.Manifest](t, m.Content)
		sameLayer.Annotations = map[string]string{"build": "2"}
		sibling = string(p.Put("app", "1.2", "anna", sameLayer).Digest)
		p.Image("app", "0.9", "anna", "collected", nil)
	})
	run := func(status int, args ...string) string {
		t.Helper()
		r := clitest.RunIn(t, dir, args...)
		require.Equal(t, status, r.Status, "%v: %+v", args, r)
		return r.Text()
	}
	backup := filepath.Join(t.TempDir(), "backup")
	run(0, "export", backup)
	run(0, "rm", "app@"+sibling, "app:0.9")
	require.Contains(t, run(cli.StatusUsage, "purge", "app@"+sibling[:19]), "would purge manifest app@"+sibling)
	require.Contains(t, run(0, "purge", "--yes", "app@"+leaked), "backups")
	run(0, "purge", "--yes", "app@"+attestation[:19])
	run(0, "garbage-collect", "--now")

	for _, args := range [][]string{{"import", backup, "--dry-run"}, {"import", backup}} {
		said := run(cli.StatusProblems, args...)
		for _, d := range []string{leaked, attestation, layer("a password")} {
			require.Contains(t, said, d+" was purged from app", args)
		}
	}
	tags := run(0, "ls", "app")
	require.NotContains(t, tags, "1.1")
	require.Contains(t, tags, "0.9", "immediate garbage collection is not a purge")

	run(0, "import", backup, "--include-purged")
	require.Contains(t, run(0, "ls", "app"), "1.1")
}

// Beside a running server, a pin from after the server's start keeps an image from "rm", but not
// from "purge". An older pin keeps nothing.
func TestPurgeOutwaitsAPin(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var pinned string
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		push := func(repository string, began time.Time) string {
			d := p.Image(repository, "1", "anna", repository, nil).Digest
			pin := p.Store.DB().NewPin(db.PushPin, db.Object{Repository: repository, Digest: d}, format.Timestamp(began.UnixNano()))
			require.NoError(t, p.Store.Records().AppendAll(t.Context(), pin.Hold()))
			return repository + "@" + string(d)
		}
		push("before", time.Now())
		pinned = push("after", time.Now().Add(format.MaxAhead-time.Minute))
	})
	r := clitest.RunIn(t, dir, "rm", "before:1")
	require.Zero(t, r.Status, r)
	require.Contains(t, r.Text(), "removed image")
	clitest.RunIn(t, dir, "rm", "after:1").ExpectError(t, cli.StatusProblems, "is being pushed")

	r = clitest.RunIn(t, dir, "purge", "--yes", pinned)
	require.Zero(t, r.Status, r)
	require.Contains(t, r.Text(), "purged tag 1")
	require.Contains(t, r.ErrOut, "may bring the image back")
}
