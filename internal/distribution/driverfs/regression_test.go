package driverfs

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// This file has minimal reproductions of the bugs that the model has found.

func ahead(d time.Duration) store.Options {
	return store.Options{Now: func() time.Time { return time.Now().Add(d) }}
}

func TestDeleteWithClockSkew(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	ctx := context.Background()
	require.NoError(t, newTestFS(t, s, ahead(time.Minute)).Put(ctx, "/d/e/f", []byte("x")))
	slow := newTestFS(t, s, store.Options{})
	require.NoError(t, slow.Delete(ctx, "/d"))
	mustNotExist(t, slow, "/d/e/f")
	_, err := slow.Stat(ctx, "/d")
	require.ErrorIs(t, err, ErrNotExist)
}

func TestDeleteRacesWithLinkedFile(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	other := newTestFS(t, s, ahead(time.Second))
	b := &kvtest.Interleaved{Store: s, Key: format.RecordKey("/d/f")}
	b.Action = func() { require.NoError(t, other.Delete(ctx, "/d")) }
	fs := newTestFS(t, b, store.Options{})
	data := kvtest.Random(300_000, 1)
	require.NoError(t, fs.Put(ctx, "/d/f", data))
	mustNotExist(t, fs, "/d/f") // the deletion is newer
	require.False(t, listed(t, fs, "/d/f"), "a file that was deleted is listed")
	require.NoError(t, fs.Put(ctx, "/d/f", data))
	mustGet(t, fs, "/d/f", data)
	require.True(t, listed(t, fs, "/d/f"), "a file that can be read is not listed")
	require.True(t, listed(t, fs, "/d"), "its directory is not listed")
}

func TestDeleteAfterWriterCrash(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	fs := newTestFS(t, s, store.Options{})
	require.NoError(t, fs.Put(ctx, "/d/f", []byte("old")))
	slow := newTestFS(t, s, ahead(-time.Minute))
	// The crashed writer's LINK entry is newer than the deletion, but its record is never written.
	dead := newTestFS(t, s, store.Options{})
	b := &kvtest.Interleaved{Store: s, Key: format.DirKey("/d")}
	b.Action = func() {
		err := dead.link(ctx, "/d/f", format.KindFile, 3, dead.clock.Next()+format.Timestamp(time.Minute))
		require.NoError(t, err)
	}
	slow.groups.Store = b
	require.NoError(t, slow.Delete(ctx, "/d"))
	mustNotExist(t, fs, "/d/f")
}

func TestALinkWithoutARecordHidesNoFile(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	dead := newTestFS(t, s, ahead(time.Minute))
	err := dead.link(ctx, "/d/f", format.KindOpen, 0, dead.clock.Next())
	require.NoError(t, err)
	fs := newTestFS(t, s, store.Options{})
	require.NoError(t, fs.Put(ctx, "/d/f", []byte("x")))
	entries, err := fs.List(ctx, "/d")
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, format.KindFile, entries[0].Kind)
	require.EqualValues(t, 1, entries[0].Size)
}

func TestANameWithoutAFileCanBeDeleted(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	fs := newTestFS(t, s, store.Options{})
	err := fs.link(ctx, "/d/f", format.KindFile, 1, fs.clock.Next())
	require.NoError(t, err)
	require.NoError(t, fs.Delete(ctx, "/d/f"))
	require.False(t, listed(t, fs, "/d/f"))
	require.ErrorIs(t, fs.Delete(ctx, "/d/f"), ErrNotExist)
}

func TestMoveKeepsConcurrentPut(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	other := newTestFS(t, s, store.Options{})
	b := &kvtest.Interleaved{Store: s, Key: format.RecordKey("/to")}
	fs := newTestFS(t, b, ahead(time.Second)) // so that the Put has the older timestamp of the two
	require.NoError(t, other.Put(ctx, "/from", []byte("old")))
	b.Action = func() { require.NoError(t, other.Put(ctx, "/from", []byte("new"))) }
	require.NoError(t, fs.Move(ctx, "/from", "/to"))
	mustGet(t, fs, "/to", []byte("old"))
	mustGet(t, fs, "/from", []byte("new"))
	require.True(t, listed(t, fs, "/from"))
}

func TestMoveOfAFileThatIsRenewedMeanwhile(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	other := newTestFS(t, s, store.Options{})
	b := &kvtest.Interleaved{Store: s, Key: format.RecordKey("/to")}
	fs := newTestFS(t, b, store.Options{})
	require.NoError(t, other.Put(ctx, "/from", []byte("x")))
	b.Action = func() { require.NoError(t, other.Renew(ctx, "/from")) }
	require.NoError(t, fs.Move(ctx, "/from", "/to"))
	mustGet(t, fs, "/to", []byte("x"))
	mustNotExist(t, fs, "/from")
	require.False(t, listed(t, fs, "/from"))
}

func TestTwoMovesOfOneFile(t *testing.T) {
	s := kvtest.NewMem(1)
	ctx := context.Background()
	now := time.Now()
	clock := store.Options{Now: func() time.Time { return now }}
	other := newTestFS(t, s, clock)
	b := &kvtest.Interleaved{Store: s, Key: "owner:*"}
	b.Action = func() { require.NoError(t, other.Move(ctx, "/from", "/b")) }
	fs := newTestFS(t, b, clock)
	data := kvtest.Random(300_000, 1)
	require.NoError(t, other.Put(ctx, "/from", data))
	require.NoError(t, fs.Move(ctx, "/from", "/a")) // both moves have read the source
	for _, p := range []string{"/a", "/b"} {
		mustGet(t, fs, p, data)
	}
	require.NoError(t, fs.Delete(ctx, "/a"))
	for range 3 {
		now = now.Add(3 * time.Hour)
		_, err := fs.store.EmptyTrash(ctx)
		require.NoError(t, err)
	}
	mustGet(t, fs, "/b", data)
}

// A failed Put has left its record in one group, and its content in the trash. Emptying the trash
// must keep that content, because the next read may return the record.
func TestTrashKeepsMinorityVersion(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	ctx := context.Background()
	now := time.Now()
	fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }, Timeout: time.Second})
	old, failed := kvtest.Random(200_000, 1), kvtest.Random(300_000, 2)
	require.NoError(t, fs.Put(ctx, "/f", old))
	s.SetFaults(func(g uint32, op, key string) (before, after error) {
		if op == "write" && key == format.RecordKey("/f") && g != 3 {
			return kvtest.ErrDown, nil
		}
		return nil, nil
	}, nil)
	require.Error(t, fs.Put(ctx, "/f", failed))
	s.SetFaults(func(g uint32, op, _ string) (before, after error) {
		if op == "read" && g == 3 {
			return kvtest.ErrDown, nil
		}
		return nil, nil
	}, nil)
	now = now.Add(3 * time.Hour)
	_, err := fs.store.EmptyTrash(ctx)
	require.Error(t, err, "the trash was emptied although a group could not be asked")
	s.SetFaults(nil, nil)
	now = now.Add(time.Hour)
	_, err = fs.store.EmptyTrash(ctx)
	require.NoError(t, err)
	s.SetDown(1, true)
	got, err := fs.Get(ctx, "/f")
	require.NoError(t, err)
	require.True(t, slices.Equal(got, old) || slices.Equal(got, failed))
}

// The tombstone of an upload is eventually removed, but not as long as a group that missed the
// deletion still stores the upload.
func TestRemovedTombstoneBringsNothingBack(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	ctx := context.Background()
	var passed atomic.Int64 // atomic, because background goroutines read it
	start := time.Now()
	clock := func() time.Time { return start.Add(time.Duration(passed.Load())) }
	fs := newTestFS(t, s, store.Options{Now: clock, Timeout: time.Second})
	require.NoError(t, fs.SetAttrs(ctx, "/up/1", map[string][]byte{"startedat": []byte("now")}, true))
	s.SetDown(3, true)
	require.NoError(t, fs.Delete(ctx, "/up/1"))
	require.Eventually(t, func() bool { return len(s.Keys(1, "trash:")) == 1 && len(s.Keys(2, "trash:")) == 1 },
		time.Minute, time.Millisecond)
	passed.Add(int64(3 * time.Hour))
	s.SetDown(3, false)
	s.SetFaults(func(g uint32, op, _ string) (before, after error) { // make the group read-only
		if op != "read" && g == 3 {
			return kvtest.ErrDown, nil
		}
		return nil, nil
	}, nil)
	_, err := fs.store.EmptyTrash(ctx)
	require.Error(t, err)
	s.SetFaults(nil, nil)
	s.SetDown(2, true)
	mustNotExist(t, fs, "/up/1")
	s.SetDown(2, false)
	passed.Add(int64(time.Hour))
	_, err = fs.store.EmptyTrash(ctx)
	require.NoError(t, err)
	for _, g := range s.Groups() {
		require.Empty(t, s.Keys(g, "file:"))
	}
}

// An upload is deleted between a registry's read of it and that registry's conditional write. The
// upload stays deleted, even though that registry's clock is ahead.
func TestUpdateOverATombstone(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	ctx := context.Background()
	other := newTestFS(t, s, store.Options{})
	require.NoError(t, other.SetAttrs(ctx, "/up/1", map[string][]byte{"startedat": []byte("now")}, true))
	b := &kvtest.Interleaved{Store: s, Key: format.RecordKey("/up/1")}
	b.Action = func() { require.NoError(t, other.Delete(ctx, "/up/1")) }
	fs := newTestFS(t, b, ahead(time.Second))
	require.NoError(t, fs.SetAttrs(ctx, "/up/1", map[string][]byte{"hash": []byte("state")}, false))
	mustNotExist(t, fs, "/up/1")
	require.False(t, listed(t, fs, "/up/1"))
}

// One of three groups missed a write, and a second group has since lost its keys. The third group's
// copy wins, although the first two groups agree with each other.
func TestGroupThatLostItsKeysIsOutvoted(t *testing.T) {
	for _, before := range []string{"", "old"} {
		synctest.Test(t, func(t *testing.T) {
			s := kvtest.NewMem(1, 2, 3)
			ctx := context.Background()
			fs := newTestFS(t, s, store.Options{})
			if before != "" {
				require.NoError(t, fs.Put(ctx, "/d/f", []byte(before)))
			}
			s.SetDown(3, true)
			require.NoError(t, fs.Put(ctx, "/d/f", []byte("x")))
			s.SetDown(3, false)
			s.Lock()
			clear(s.Values[1])
			s.Unlock()
			slow := &slowGroup{Store: s, group: 2}
			mustGet(t, newTestFS(t, slow, store.Options{}), "/d/f", []byte("x"))
			require.True(t, listed(t, newTestFS(t, slow, store.Options{}), "/d/f"))
		})
	}
}

// slowGroup delays the reads of one group slightly.
type slowGroup struct {
	kv.Store
	group uint32
}

func (s *slowGroup) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	if g == s.group {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return kv.Value{}, errors.New("no caller waits for it")
		}
	}
	return s.Store.Read(ctx, g, key, offset, size)
}

// During a Put, a registry whose clock is ahead renews the old file, but reaches only one group.
// The old file must not reappear.
func TestRenewalOnMinority(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	ctx := context.Background()
	fast := newTestFS(t, s, ahead(time.Minute))
	b := &kvtest.Interleaved{Store: s, Key: format.RecordKey("/f")}
	b.Action = func() {
		s.SetFaults(func(g uint32, op, key string) (before, after error) {
			if op == "write" && key == format.RecordKey("/f") && g != 1 {
				return kvtest.ErrDown, nil
			}
			return nil, nil
		}, nil)
		require.Error(t, fast.Renew(ctx, "/f"))
		s.SetFaults(nil, nil)
	}
	require.NoError(t, newTestFS(t, s, store.Options{}).Put(ctx, "/f", []byte("old")))
	require.NoError(t, newTestFS(t, b, store.Options{}).Put(ctx, "/f", []byte("new")))
	for _, down := range s.Groups() {
		s.SetDown(down, true)
		mustGet(t, newTestFS(t, s, store.Options{}), "/f", []byte("new"))
		s.SetDown(down, false)
	}
}
