package export

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

func TestExportCarriesRunningImages(t *testing.T) {
	report := func(s *images.Store, environment string, list ...running.Image) {
		require.NoError(t, running.Replace(t.Context(), s, running.Report{Environment: environment, Reporter: "robot:k8s", Images: list}))
	}
	entries := func(s *images.Store) []running.Saved {
		list, err := running.Read(t.Context(), s)
		require.NoError(t, err)
		return slices.Collect(list.Save())
	}
	s := registryWith(t, 0, 3)
	pusher{t, s, "tools"}.image("a tool", nil, "1")
	report(s, "production", running.Image{Repository: "app", Reference: "0"})
	report(s, "production", running.Image{Repository: "app", Reference: "1"}, running.Image{Repository: "tools", Reference: "1"})
	report(s, "staging", running.Image{Repository: "app", Reference: "2"})
	whole := openSource(t, runExport(t, s, t.TempDir(), ExportOptions{}).Path)
	part := openSource(t, runExport(t, s, t.TempDir(), ExportOptions{Repositories: []string{"app"}}).Path)

	restored := registry(t)
	runImport(t, part, restored, importer.Options{})
	runImport(t, whole, restored, importer.Options{DryRun: true})
	require.Empty(t, entries(restored))
	runImport(t, whole, restored, importer.Options{Repositories: []string{"tools"}})
	require.Len(t, entries(restored), 1)
	require.Empty(t, runImport(t, whole, restored, importer.Options{}).Problems)
	require.Len(t, entries(restored), 4)
	require.Equal(t, entries(s), entries(restored))

	// An import undoes neither a later report nor a removal.
	report(restored, "production", running.Image{Repository: "app", Reference: "2"})
	_, err := running.Remove(t.Context(), restored, "staging")
	require.NoError(t, err)
	current := entries(restored)
	runImport(t, whole, restored, importer.Options{})
	require.Equal(t, current, entries(restored))

	invalid := []running.Saved{{Environment: "test", Repository: "app", Reference: "a b"}}
	require.ErrorIs(t, running.Restore(t.Context(), restored, invalid), running.ErrInvalid)
}
