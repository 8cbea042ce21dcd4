package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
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
	require.Contains(t, run(cli.StatusProblems, "purge", "--yes", "app@"+leaked), "app@"+sibling+" stays readable")
	require.Contains(t, run(0, "purge", "--yes", "app@"+layer("a password")), "cannot be restored")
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
	require.Equal(t, cli.StatusProblems, r.Status, r)
	require.Contains(t, r.Text(), "purged tag 1")
	require.Contains(t, r.ErrOut, "may bring the image back")
}

// builtImage returns an image whose configuration has a diff_id and a command for each layer.
func builtImage(user string, layers ...registrytest.Blob) registrytest.Manifest {
	config := v1.Image{Config: v1.ImageConfig{User: user}}
	for _, layer := range layers {
		content := strings.TrimPrefix(string(layer.Content), "compressed ")
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromString(content))
		config.History = append(config.History, v1.History{CreatedBy: "COPY " + content})
	}
	return registrytest.NewManifest(registrytest.JSON(v1.MediaTypeImageConfig, config), layers...)
}

func TestPurgeFailsWhileAnImageHasALayer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewSite(t, "")
	s.Serve()
	api, base := s.API(), registrytest.Layer("the base")
	api.Push("base", builtImage("", base), "1")
	api.Push("base", registrytest.BuildCache(base), "cache")
	for i, c := range []struct {
		reason string
		other  func(secret registrytest.Blob) registrytest.Manifest
	}{
		{"is a copy", func(secret registrytest.Blob) registrytest.Manifest {
			return builtImage("", base, registrytest.Layer("compressed "+string(secret.Content)))
		}},
		{"differs only in its settings", func(secret registrytest.Blob) registrytest.Manifest { return builtImage("anna", base, secret) }},
		{"is built on the purged image", func(secret registrytest.Blob) registrytest.Manifest {
			return builtImage("", base, secret, registrytest.Layer("more"))
		}},
		{"is a build cache", func(secret registrytest.Blob) registrytest.Manifest { return registrytest.BuildCache(base, secret) }},
	} {
		secret := registrytest.Layer(fmt.Sprint("password ", i))
		leak := api.Push("app", builtImage("", base, secret), "leak")
		other := api.Push("other", c.other(secret), "keeps")
		purge := "purge --keep-shared app@" + string(leak.Digest)
		for _, flag := range []string{" --dry-run", " --yes", " --yes"} { // The repetition has only the tombstone.
			require.Contains(t, s.Run(cli.StatusProblems, purge+flag), "other:keeps "+c.reason)
		}
		s.Run(0, "purge --yes --keep-shared other@"+string(other.Digest))
		s.Run(0, purge+" --yes")

		var report backupcmd.PurgeReport
		s.JSON(cli.StatusProblems, "purge --yes app@"+string(leak.Digest), &report)
		require.False(t, report.Complete)
		require.Len(t, report.Layers, 1)
		require.Equal(t, base.Digest, report.Layers[0].Digest)
		require.Equal(t, 2, report.Layers[0].Total)
	}

	secret := registrytest.Layer(registrytest.Tar("key", "a blocked password"))
	leak := api.Push("app", registrytest.ImageFor("amd64", secret, registrytest.Layer("one")), "1")
	api.Push("app", registrytest.ImageFor("amd64", secret, registrytest.Layer("two")), "2")
	s.Run(0, "block add --yes --reason INC-17 "+string(secret.Digest))
	said := s.Run(cli.StatusProblems, "purge --yes --keep-shared app@"+string(leak.Digest))
	require.Contains(t, said, "app:2 has the blocked layer")
	require.NotContains(t, said, "block add")
}

func TestPurgeDestroysOnlyWhatItNames(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewSite(t, "")
	s.Serve()
	api, base := s.API(), registrytest.Layer("the base")
	release := api.Push("app", builtImage("", base, registrytest.Layer("a release")), "1")
	leak := api.Push("app", builtImage("", base, registrytest.Layer("a password")), "2")
	s.Run(0, "rm app:1")
	require.Contains(t, s.Run(0, "purge --yes --keep-shared app@"+string(leak.Digest)), " (deleted)")
	s.Run(0, "undelete app:1")
	api.Pull("app", "1", release)

	platform := builtImage("", registrytest.Layer("a platform"))
	deleted := api.Push("multi", registrytest.Index(platform, release), "1")
	purged := api.Push("multi", registrytest.Index(platform), "2")
	s.Run(0, "rm multi:1")
	require.Contains(t, s.Run(cli.StatusProblems, "purge --yes multi@"+string(purged.Digest)), "the deleted index "+string(deleted.Digest))
	s.Run(0, "undelete multi:1")
	api.Pull("multi", "1", deleted)

	inner := registrytest.Index(builtImage("", registrytest.Layer("another platform")))
	outer := api.Push("nested", registrytest.Index(inner), "1")
	s.Run(0, "rm nested:1")
	s.Run(0, "rm nested@"+string(inner.Digest))
	for _, flag := range []string{" --dry-run", " --yes"} {
		said := s.Run(0, "purge nested@"+string(inner.Children[0].Digest)+flag)
		require.Contains(t, said, string(inner.Digest)+" (deleted) cannot be restored")
		require.Contains(t, said, string(outer.Digest)+" (deleted) cannot be restored")
	}

	s.Run(0, "rm app:1")
	said := s.Run(cli.StatusProblems, "purge --yes app@"+string(base.Digest))
	require.Contains(t, said, "(deleted) cannot be restored without the purged content")
	require.Contains(t, said, "  multi:1\n")
}
