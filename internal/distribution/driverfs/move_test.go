package driverfs

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestMove(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		now := time.Now()
		fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		ctx := context.Background()
		big, other := kvtest.Random(500_000, 1), kvtest.Random(200_000, 2)
		require.NoError(t, fs.Put(ctx, "/src/f", big))
		require.NoError(t, fs.Put(ctx, "/dst/g", other))
		chunks := s.Keys(1, "chunk:")
		require.NoError(t, fs.Move(ctx, "/src/f", "/dst/g"))
		require.Equal(t, chunks, s.Keys(1, "chunk:"), "a move touched chunks")
		mustNotExist(t, fs, "/src/f")
		mustGet(t, fs, "/dst/g", big)
		require.ErrorIs(t, fs.Move(ctx, "/src/f", "/dst/h"), ErrNotExist, "move of a missing file")
		now = now.Add(3 * time.Hour)
		_, err := fs.store.EmptyTrash(ctx)
		require.NoError(t, err)
		mustGet(t, fs, "/dst/g", big)
		require.NoError(t, fs.Delete(ctx, "/dst/g"))
		now = now.Add(3 * time.Hour)
		_, err = fs.store.EmptyTrash(ctx)
		require.NoError(t, err)
		for _, g := range s.Groups() {
			require.Empty(t, append(s.Keys(g, "chunk:"), s.Keys(g, "owner:")...), "group %d", g)
		}
	})
}

// A move that crashed between its steps leaves two paths that share content. Deleting one of the
// paths must not affect the other path.
func TestHalfMovedContentSurvivesDelete(t *testing.T) {
	for _, deleted := range []string{"/src/f", "/dst/g"} {
		t.Run(deleted, func(t *testing.T) {
			s := kvtest.NewMem(1)
			now := time.Now()
			fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }, Timeout: 5 * time.Second})
			ctx := context.Background()
			big := kvtest.Random(500_000, 1)
			require.NoError(t, fs.Put(ctx, "/src/f", big))
			died := errors.New("killed")
			placed := false
			s.SetFaults(func(_ uint32, op, key string) (before, after error) {
				if placed {
					return died, nil
				}
				placed = op == "write" && key == format.RecordKey("/dst/g")
				return nil, nil
			}, nil)
			require.Error(t, fs.Move(ctx, "/src/f", "/dst/g"), "the move did not notice that it died")
			s.SetFaults(nil, nil)
			require.NoError(t, fs.Delete(ctx, deleted))
			now = now.Add(3 * time.Hour)
			_, err := fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			kept := map[string]string{"/src/f": "/dst/g", "/dst/g": "/src/f"}[deleted]
			mustGet(t, fs, kept, big)
		})
	}
}

func TestDeleteTree(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		now := time.Now()
		fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		ctx := context.Background()
		for _, p := range []string{"/a/x/1", "/a/x/2", "/a/y/z/3", "/a/4", "/ab/5"} {
			require.NoError(t, fs.Put(ctx, p, kvtest.Random(200_000, 1)))
		}
		require.NoError(t, fs.Delete(ctx, "/a"))
		for _, p := range []string{"/a/x/1", "/a/x/2", "/a/y/z/3", "/a/4"} {
			mustNotExist(t, fs, p)
		}
		for _, p := range []string{"/a", "/a/x", "/a/y/z"} {
			_, err := fs.Stat(ctx, p)
			require.ErrorIs(t, err, ErrNotExist, "stat %s", p)
			_, err = fs.List(ctx, p)
			require.ErrorIs(t, err, ErrNotExist, "list %s", p)
		}
		require.ErrorIs(t, fs.Delete(ctx, "/a"), ErrNotExist, "second delete")
		entries, err := fs.List(ctx, "/")
		require.NoError(t, err)
		require.Equal(t, []string{"ab"}, names(entries), "root")
		require.NoError(t, fs.Put(ctx, "/a/y/z/3", []byte("again"))) // recreate the deleted tree
		mustGet(t, fs, "/a/y/z/3", []byte("again"))
		entries, err = fs.List(ctx, "/a/y")
		require.NoError(t, err)
		require.Equal(t, []string{"z"}, names(entries), "recreated")
		now = now.Add(3 * time.Hour)
		_, err = fs.store.EmptyTrash(ctx)
		require.NoError(t, err)
		if n := len(s.Keys(1, "chunk:")); n != 2 {
			t.Fatalf("%d chunks left, only the 2 of /ab/5 are needed", n)
		}
	})
}

func TestFilesAndDirectoriesDoNotReplaceEachOther(t *testing.T) {
	s := kvtest.NewMem(1)
	fs := newTestFS(t, s, store.Options{})
	ctx := context.Background()
	require.NoError(t, fs.Put(ctx, "/file", []byte("x")))
	require.ErrorIs(t, fs.Put(ctx, "/file/below", nil), ErrNotDir, "put below a file")
	require.NoError(t, fs.Put(ctx, "/dir/f", []byte("y")))
	require.ErrorIs(t, fs.Put(ctx, "/dir", nil), ErrIsDir, "put over a directory")
	mustGet(t, fs, "/file", []byte("x"))
	mustGet(t, fs, "/dir/f", []byte("y"))
	entries, err := fs.List(ctx, "/")
	require.NoError(t, err)
	if len(entries) != 2 || entries[0].Kind != format.KindDir || entries[1].Kind != format.KindFile {
		t.Fatalf("root: %+v", entries)
	}
}
