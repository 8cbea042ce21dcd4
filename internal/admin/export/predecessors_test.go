package export

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

// registryWith returns a new store with the images from first up to, but excluding, end.
func registryWith(t *testing.T, first, end int) *images.Store {
	s := registry(t)
	for i := first; i < end; i++ {
		pusher{t, s, "app"}.image(fmt.Sprint(i), nil, fmt.Sprint(i))
	}
	return s
}

func nightly(t *testing.T, s *images.Store, dir string, keep int) *ExportReport {
	time.Sleep(time.Millisecond) // Dated exports are named by the millisecond.
	return runExport(t, s, dir, ExportOptions{Snapshots: true, Keep: keep})
}

func TestLastExportOfALostStoreStaysUntilItIsImported(t *testing.T) {
	dir, lost, restarted := t.TempDir(), registryWith(t, 0, 4), registryWith(t, 4, 5)
	earlier := nightly(t, lost, dir, 2).Path
	last := nightly(t, lost, dir, 2).Path
	for range 3 {
		require.Equal(t, []string{filepath.Base(last)}, nightly(t, restarted, dir, 2).Kept)
		_, err := ToRestore(t.Context(), dir)
		require.ErrorContains(t, err, last+" has 4 manifests")
	}
	require.NoDirExists(t, earlier)
	named, err := ToRestore(t.Context(), last)
	require.NoError(t, err)
	runImport(t, openSource(t, named), restarted, importer.Options{})

	complete := nightly(t, restarted, dir, 1).Path
	chosen, err := ToRestore(t.Context(), dir)
	require.NoError(t, err)
	require.Equal(t, complete, chosen)
	require.Empty(t, nightly(t, restarted, dir, 1).Kept)
	require.NoDirExists(t, last)
}

func TestWhichExportsArePruned(t *testing.T) {
	removeID := func(t *testing.T, export string) {
		name := filepath.Join(export, statefile.Name)
		state, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(name, regexp.MustCompile(`,"store":"\w+"`).ReplaceAll(state, nil), 0o600))
	}
	index := func(content string) func(*testing.T, string) {
		return func(t *testing.T, export string) {
			require.NoError(t, os.WriteFile(filepath.Join(export, "app", "index.json"), []byte(content), 0o600))
		}
	}
	removeIndex := func(t *testing.T, export string) {
		require.NoError(t, os.Remove(filepath.Join(export, "app", "index.json")))
	}
	for name, c := range map[string]struct {
		isSameStore      bool
		remaining        int // of four manifests
		change           func(*testing.T, string)
		isKept, isAsking bool
	}{
		"the same store has shrunk":      {isSameStore: true, remaining: 1},
		"another store has half":         {remaining: 2},
		"another store lacks most":       {remaining: 1, isKept: true, isAsking: true},
		"no ID, and nothing is lacking":  {isSameStore: true, remaining: 4, change: removeID},
		"no ID, and most is lacking":     {isSameStore: true, remaining: 1, change: removeID, isKept: true, isAsking: true},
		"the exports cannot be compared": {remaining: 4, change: index("{"), isKept: true, isAsking: true},
		"the index is empty":             {change: index(""), isKept: true, isAsking: true},
		"the index is null":              {change: index("null"), isKept: true, isAsking: true},
		"the index has no fields":        {change: index("{}"), isKept: true, isAsking: true},
		"the index is missing":           {change: removeIndex, isKept: true, isAsking: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir, s := t.TempDir(), registryWith(t, 0, 4)
			older := nightly(t, s, dir, 1).Path
			if c.change != nil {
				c.change(t, older)
			}
			if !c.isSameStore {
				s = registryWith(t, 0, 4)
			}
			for i := c.remaining; i < 4; i++ {
				tag, err := s.Tag(t.Context(), "app", fmt.Sprint(i))
				require.NoError(t, err)
				require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "app", tag.Digest, "anna"))
			}
			nightly(t, s, dir, 1)
			require.Equal(t, c.isKept, isDirectory(older))
			_, err := ToRestore(t.Context(), dir)
			require.Equal(t, c.isAsking, err != nil, err)
		})
	}
}

func TestNewExportDirectoriesArePrivate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no file modes")
	}
	modeOf := func(name string) os.FileMode {
		info, err := os.Stat(name)
		require.NoError(t, err)
		return info.Mode().Perm()
	}
	s, shared := registryWith(t, 0, 1), t.TempDir()
	require.NoError(t, os.Chmod(shared, 0o755))
	require.EqualValues(t, 0o700, modeOf(nightly(t, s, shared, 0).Path))
	require.EqualValues(t, 0o700, modeOf(runExport(t, s, filepath.Join(shared, "new"), ExportOptions{}).Path))
	require.EqualValues(t, 0o755, modeOf(shared), "an existing destination keeps its mode")
}
