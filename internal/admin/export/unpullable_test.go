package export

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestExportOfACachedTagWithoutAPlatform(t *testing.T) {
	const name = "docker.io/library/app"
	s := registry(t)
	cacheManifest := func(m registrytest.Manifest, tags ...string) {
		_, err := s.PutManifest(t.Context(), name, images.PutManifest{Content: m.Content, Tags: tags, Origin: "docker.io"})
		require.NoError(t, err)
	}
	cacheBlobs := func(m registrytest.Manifest) {
		for _, b := range m.Blobs {
			imagestest.PutBlob(t, s, name, b.Content)
		}
	}
	named := ExportOptions{Repositories: []string{name}}
	requireUnpullable := func() {
		t.Helper()
		dir := t.TempDir()
		problems := runExport(t, s, dir, named).Problems
		require.Len(t, problems, 1)
		require.Equal(t, "1", problems[0].Tag)
		target := registry(t)
		runImport(t, openSource(t, dir), target, importer.Options{})
		_, err := target.Tag(t.Context(), name, "1")
		require.ErrorIs(t, err, images.ErrTagUnknown)
		_, err = target.Tag(t.Context(), name, "complete")
		require.NoError(t, err)
		for _, backup := range []ExportOptions{{}, {Repositories: named.Repositories, Snapshots: true}} {
			report := runExport(t, s, t.TempDir(), backup)
			require.Empty(t, report.Problems)
			require.Positive(t, report.Partial)
		}
	}
	complete := registrytest.Image("complete")
	cacheBlobs(complete)
	cacheManifest(complete, "complete")
	index := registrytest.Build("1", registrytest.Image("a"), registrytest.ImageFor("arm64", registrytest.Layer("b")))
	platform, attestation := index.Children[0], index.Children[2]
	cacheManifest(index, "1")
	requireUnpullable()
	cacheManifest(attestation)
	cacheBlobs(attestation)
	cacheManifest(platform)
	requireUnpullable()
	cacheBlobs(platform)
	require.Empty(t, runExport(t, s, t.TempDir(), named).Problems)
}
