package node

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/claim"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// contentOf returns the content of everything in a directory tree, by path.
func contentOf(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && e.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		files[path] = string(content)
		if filepath.Base(path) == "node.owner" { // The heartbeat changes its padding.
			files[path] = strings.TrimSpace(files[path])
		}
		return err
	}))
	return files
}

// A claim without a lock is what a process on another path leaves.
func TestOwnerOnAnotherPathIsRespected(t *testing.T) {
	dir := t.TempDir()
	other := claim.Self(dir)
	other.Mount = "FUSE"
	c, err := claim.Acquire(t.Context(), other, claim.Options{})
	require.NoError(t, err)
	c.Watch()
	defer c.Release()
	require.NoError(t, os.WriteFile(filepath.Join(dir, lockFile), nil, 0o600))
	require.NoError(t, (&dataDir{path: dir}).announce(""))
	before := contentOf(t, dir)

	for _, cfg := range []Config{{}, {AllowReadOnly: true}, {ReadOnly: true}} {
		_, err = OpenDir(dir, []uint32{1}, cfg)
		require.ErrorAs(t, err, new(*InUseError))
		require.ErrorContains(t, err, "through another path or machine")
		require.Equal(t, before, contentOf(t, dir))
	}
}

func TestDisplacedNodeChangesNothing(t *testing.T) {
	dir := t.TempDir()
	n, err := OpenDir(dir, []uint32{1}, Config{MinFree: 1})
	require.NoError(t, err)
	defer n.Close()
	write := func(size int) error {
		wait, err := n.Write(t.Context(), 1, 0, wire.IOAttr{ID: wire.ID{1}}, [][]byte{make([]byte, size)}, func() {})
		if err != nil {
			return err
		}
		return wait(t.Context())
	}
	require.NoError(t, write(1))
	require.NoError(t, write(2))

	require.NoError(t, os.Remove(filepath.Join(dir, "node.owner")))
	_, err = claim.Acquire(t.Context(), claim.Self(dir), claim.Options{})
	require.NoError(t, err)
	require.Eventually(t, func() bool { return nodelink.Of(n).CheckClaim() != nil }, time.Minute, 10*time.Millisecond)
	before := contentOf(t, dir)
	require.ErrorIs(t, write(1<<20), wire.ErrReadOnly)
	require.ErrorIs(t, n.Remove(t.Context(), 1, wire.ID{1}), wire.ErrReadOnly)
	require.Error(t, n.backends[0].store.Compact(t.Context()))
	require.Equal(t, wire.ErrIO, n.backends[0].setIDs([]wire.ID{{2}}))
	n.backends[0].reopenDamaged()
	require.ErrorContains(t, n.Close(), "has taken over the data directory")
	require.Equal(t, before, contentOf(t, dir))
}
