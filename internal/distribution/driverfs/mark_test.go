package driverfs

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

const markedPath = "/blobs/1/data"

// markedFile stores and marks a file with chunks.
func markedFile(t *testing.T, fs *FS) (content []byte, marked *File) {
	content = kvtest.Random(100_000, 1)
	require.NoError(t, fs.Put(t.Context(), markedPath, content))
	require.NoError(t, openMarked(t, fs).Mark(t.Context()))
	synctest.Wait()
	return content, openMarked(t, fs)
}

func openMarked(t *testing.T, fs *FS) *File {
	f, err := fs.Open(t.Context(), markedPath)
	require.NoError(t, err)
	return f
}

func emptyTrashNow(t *testing.T, fs *FS) {
	_, err := fs.store.EmptyTrashNow(t.Context(), func(string) bool { return false })
	require.NoError(t, err)
}

func TestOnlyOneOfKeepAndSweepSucceeds(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, fs := t.Context(), newTestFS(t, kvtest.NewMem(groups...), store.Options{})
			content, marked := markedFile(t, fs)
			require.NoError(t, marked.Keep(ctx))
			isGone, err := marked.Sweep(ctx, 1)
			require.NoError(t, err)
			require.False(t, isGone)
			emptyTrashNow(t, fs)
			mustGet(t, fs, markedPath, content)
			require.True(t, listed(t, fs, markedPath))

			_, marked = markedFile(t, fs)
			isGone, err = marked.Sweep(ctx, 1)
			require.NoError(t, err)
			require.True(t, isGone)
			require.ErrorIs(t, marked.Keep(ctx), ErrSwept)
			require.False(t, listed(t, fs, "/blobs/1"))
		})
	}
}

func TestKeepLosesToADeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		fs := newTestFS(t, groups, store.Options{})
		_, marked := markedFile(t, fs)
		groups.SetDown(3, true)
		require.NoError(t, fs.Delete(t.Context(), markedPath))
		synctest.Wait()
		groups.SetDown(3, false)
		_ = marked.Keep(t.Context()) // It wins in group 3.
		mustNotExist(t, fs, markedPath)
	})
}

// One group misses both the tombstone and its read repair, so a stalled Keep can still win there.
func TestTrashWaitsUntilEveryGroupHasTheTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		fs := newTestFS(t, groups, store.Options{})
		content, marked := markedFile(t, fs)
		groups.SetFaults(func(group uint32, op, key string) (before, after error) {
			if group == 3 && op == "write" && strings.HasPrefix(key, "file:") {
				return errors.New("lost"), nil
			}
			return nil, nil
		}, nil)
		isGone, err := marked.Sweep(t.Context(), 1)
		require.NoError(t, err)
		require.False(t, isGone)
		emptyTrashNow(t, fs)
		require.NoError(t, fs.Tidy(t.Context(), markedPath, 1))
		synctest.Wait()
		groups.SetFaults(nil, nil)
		require.NoError(t, marked.Keep(t.Context()))
		mustGet(t, fs, markedPath, content)
		require.True(t, listed(t, fs, markedPath))
	})
}

func TestStalledKeepRevivesNothingOnAReplacedDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, groups := t.Context(), kvtest.NewMem(1, 2, 3)
		fs := newTestFS(t, groups, store.Options{})
		states, err := fs.groups.SyncStates(ctx)
		require.NoError(t, err)
		require.NoError(t, fs.groups.MarkInSync(ctx, states, 3))
		content, marked := markedFile(t, fs)
		isGone, err := marked.Sweep(ctx, 1)
		require.NoError(t, err)
		require.True(t, isGone)
		emptyTrashNow(t, fs)
		require.Empty(t, groups.Keys(1, "chunk:"))
		groups.ReplaceDisk(3)

		keepErr := marked.Keep(ctx)
		newest, err := fs.store.ReadEverywhere(ctx, markedPath)
		require.NoError(t, err)
		require.False(t, newest.Exists(), "a backfill would spread this version")
		require.ErrorIs(t, keepErr, ErrSwept)

		require.NoError(t, fs.Put(ctx, markedPath, content))
		mustGet(t, fs, markedPath, content)
	})
}
