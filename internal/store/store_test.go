package store

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func newTestStore(t testing.TB, groups kv.Store, opt Options) *Records {
	t.Helper()
	if opt.ChunkSize == 0 {
		opt.ChunkSize = 128 << 10
	}
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	s, err := New(groups, opt)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// write stores a record with the given content.
func write(t testing.TB, s *Records, name string, data []byte) *format.Record {
	t.Helper()
	w := s.NewWriter(t.Context(), name)
	_, err := w.Write(data)
	require.NoError(t, err)
	content, inline, err := w.Flush(t.Context())
	require.NoError(t, err)
	ts := s.Now()
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: name, Content: content, Inline: inline}
	require.NoError(t, s.Write(t.Context(), rec))
	return rec
}

// A file is not quarantined if the only node that stores a part of the file is unreachable during a
// read, but comes back just afterwards.
func TestNoQuarantineWhenNodeReturns(t *testing.T) {
	s := newTestStore(t, kvtest.NewMem(1), Options{})
	data := kvtest.Random(1<<20, 1)
	rec := write(t, s, "blob", data)
	part := span{extent: &rec.Content.Extents[0], to: smallWindow}
	part.size = int(min(part.extent.Size, uint64(part.extent.Chunk)))
	s.quarantine(rec, part, errors.New("the group was unreachable"))
	now, err := s.Read(t.Context(), "blob")
	require.NoError(t, err)
	require.Equal(t, format.StateLive, now.State)
	r := s.Reader(t.Context(), now, 0, -1)
	got, err := io.ReadAll(r)
	require.NoError(t, err)
	require.True(t, bytes.Equal(data, got))
}

// A trash cursor (see TrashCursor) that points into the future is treated as unknown, and is
// replaced in every group that has such a cursor.
func TestTrashCursorFromTheFuture(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2}, {1, 2, 3}} {
		m := kvtest.NewMem(groups...)
		now := time.Now().Add(365 * 24 * time.Hour)
		clock := func() time.Time { return now }
		_, err := newTestStore(t, m, Options{Now: clock}).EmptyTrash(t.Context())
		require.NoError(t, err)
		now = now.Add(-365 * 24 * time.Hour)
		s := newTestStore(t, m, Options{Now: clock})
		rec := write(t, s, "f", kvtest.Random(400_000, 1))
		require.NoError(t, s.Discard(t.Context(), rec.Content, "f"))
		ts := s.Now()
		require.NoError(t, s.Write(t.Context(), &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: "f"}))
		now = now.Add(3 * time.Hour)
		reaped, err := s.EmptyTrash(t.Context())
		require.NoError(t, err)
		require.NotZero(t, reaped.Chunks)
		cursor, lost, err := s.TrashCursor(t.Context())
		require.NoError(t, err)
		require.False(t, lost)
		require.Equal(t, now.Add(-time.Hour).Unix()/3600, cursor)
	}
}

// The chunks of a refused upload take no space, unlike those that a record may have received.
func TestRefusedUploadsDoNotCountAsTrash(t *testing.T) {
	const size = 1 << 20
	groups := kvtest.NewMem(1)
	s := newTestStore(t, groups, Options{})
	require.NoError(t, s.InitTrash(t.Context()))
	abandon := func() (trash int64, refusal error) {
		w := s.NewWriter(t.Context(), "blob")
		if _, refusal = w.Write(kvtest.Random(size, 1)); refusal == nil {
			_, _, refusal = w.Flush(t.Context())
		}
		w.Abandon()
		trash, err := s.Trash(t.Context())
		require.NoError(t, err)
		return trash, refusal
	}
	groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op == "write" && strings.HasPrefix(key, "chunk:") {
			return errors.New("no space left"), nil
		}
		return nil, nil
	}, nil)
	trash, refusal := abandon()
	require.ErrorContains(t, refusal, "no space left")
	require.Zero(t, trash)

	groups.SetFaults(nil, nil)
	trash, refusal = abandon()
	require.NoError(t, refusal)
	require.EqualValues(t, size, trash)
}

// A source that keeps breaking off must not fill the disk with the chunks of the failed attempts.
// With several groups, the chunks wait in the trash, because a group may be unresponsive.
func TestBrokenOffWriteIsRemovedAtOnceFromASingleGroup(t *testing.T) {
	for _, ids := range [][]uint32{{1}, {1, 2, 3}} {
		groups := kvtest.NewMem(ids...)
		s := newTestStore(t, groups, Options{ChunkSize: 128 << 10})
		w := s.NewWriter(t.Context(), "blob")
		_, err := w.Write(kvtest.Random(1<<20, 1))
		require.NoError(t, err)
		w.Abandon()
		require.NoError(t, s.Close())
		require.Equal(t, len(ids) > 1, len(groups.Keys(1, "chunk:")) > 0)
	}
}

func TestRepeatedRemovalsDoNotAddUp(t *testing.T) {
	s := newTestStore(t, kvtest.NewMem(1), Options{})
	require.NoError(t, s.InitTrash(t.Context()))
	w := s.NewWriter(t.Context(), "blob")
	_, err := w.Write(kvtest.Random(1<<20, 1))
	require.NoError(t, err)
	content, _, err := w.Flush(t.Context())
	require.NoError(t, err)
	require.NoError(t, s.Discard(t.Context(), content, "blob"))
	for range 3 {
		reaped, err := s.EmptyTrashNow(t.Context(), func(string) bool { return false })
		require.NoError(t, err)
		require.LessOrEqual(t, reaped.Chunks, content.Extents[0].Chunks())
	}
}
