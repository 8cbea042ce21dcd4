package driverfs

import (
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestRoundTripsOfAWriteDoNotGrowWithItsDepth(t *testing.T) {
	for _, p := range []string{"/f", "/a/f", "/a/b/c/d/e/f"} {
		synctest.Test(t, func(t *testing.T) {
			s := kvtest.NewMem(1)
			fs := newTestFS(t, s, store.Options{})
			require.NoError(t, fs.Put(t.Context(), "/other", nil))
			s.SetFaults(nil, func() time.Duration { return time.Millisecond })
			began := time.Now()
			require.NoError(t, fs.Put(t.Context(), p, []byte("x")))
			require.LessOrEqual(t, int(time.Since(began)/time.Millisecond), 4, p)
		})
	}
}

// A scan must be able to name each journal, and no writer may rely on a link that was not verified.
func TestInterruptedLinkNamesItsJournalsWithoutClaimingThem(t *testing.T) {
	s := kvtest.NewMem(1)
	fs := newTestFS(t, s, store.Options{})
	_, err := fs.appendLinks(t.Context(), "/a/b/f", format.KindFile, 1, fs.clock.Next())
	require.NoError(t, err)
	for dir := "/a/b"; dir != "/"; dir = path.Dir(dir) {
		log, err := s.Read(t.Context(), 1, format.DirKey(dir), 0, 0)
		require.NoError(t, err)
		require.Equal(t, dir, format.LogOwner(log.Data))
		require.NoError(t, fs.dir(dir).Refresh(t.Context()))
		require.False(t, fs.dir(dir).isLinked(), dir)
	}
}

func TestDirectoryThatIsUsedAgainStopsGrowingItsParent(t *testing.T) {
	s := kvtest.NewMem(1)
	for _, second := range []string{"/same/f", "/other/g"} {
		put := func(p string) { require.NoError(t, newTestFS(t, s, store.Options{}).Put(t.Context(), p, nil)) }
		put(path.Dir(second) + "/f")
		put(second)
		root := s.Snapshot(1, format.DirKey("/"))[format.DirKey("/")]
		require.NotEmpty(t, root)
		put(second)
		require.Equal(t, root, s.Snapshot(1, format.DirKey("/"))[format.DirKey("/")])
	}
}
