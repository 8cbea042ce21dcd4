package driverfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// The tests create much garbage and keep little, so the garbage collector can run less often.
func TestMain(m *testing.M) {
	timescale.Epoch = time.Now() // shortens the search for trash in a store without a cursor
	debug.SetGCPercent(400)
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

var sizes = []int{0, 1, 100, format.InlineLimit, format.InlineLimit + 1, 128 << 10, 128<<10 + 1, 300_000, 128 << 12}

func names(entries []Entry) (names []string) {
	for _, e := range entries {
		names = append(names, e.Name)
	}
	return names
}

func mustGet(t *testing.T, fs *FS, p string, want []byte) {
	t.Helper()
	got, err := fs.Get(context.Background(), p)
	require.NoError(t, err)
	if !bytes.Equal(got, want) {
		t.Fatalf("%s holds %d bytes that differ from the %d written", p, len(got), len(want))
	}
}

func mustNotExist(t *testing.T, fs *FS, p string) {
	t.Helper()
	_, err := fs.Get(context.Background(), p)
	require.ErrorIs(t, err, ErrNotExist, "get %s", p)
}

func eachSetup(t *testing.T, test func(t *testing.T, s *kvtest.Mem)) {
	for _, groups := range [][]uint32{{1}, {1, 2}, {1, 2, 3}} {
		t.Run(fmt.Sprint("groups ", groups), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, kvtest.NewMem(groups...)) })
		})
	}
}

func TestPutGet(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		fs := newTestFS(t, s, store.Options{})
		ctx := context.Background()
		for i, size := range sizes {
			p := fmt.Sprintf("/a/%d/file", size)
			data := kvtest.Random(size, uint64(i))
			require.NoError(t, fs.Put(ctx, p, data))
			mustGet(t, fs, p, data)
			info, err := fs.Stat(ctx, p)
			require.NoError(t, err)
			if info.Size != int64(size) || info.Dir || info.Path != p {
				t.Fatalf("stat: %+v", info)
			}
			entries, err := fs.List(ctx, fmt.Sprintf("/a/%d", size))
			require.NoError(t, err)
			if len(entries) != 1 || entries[0].Size != int64(size) || entries[0].Kind != format.KindFile {
				t.Fatalf("list: %+v", entries)
			}
		}
		entries, err := fs.List(ctx, "/")
		require.NoError(t, err)
		if !slices.Equal(names(entries), []string{"a"}) || entries[0].Kind != format.KindDir {
			t.Fatalf("root: %+v", entries)
		}
	})
}

func TestReaderRanges(t *testing.T) {
	s := kvtest.NewMem(1)
	fs := newTestFS(t, s, store.Options{})
	ctx := context.Background()
	data := kvtest.Random(900_001, 7)
	w, err := fs.Create(ctx, "/f")
	require.NoError(t, err)
	for _, piece := range [][]byte{data[:100_000], data[100_000:700_000], data[700_000:]} {
		_, err := w.Write(piece)
		require.NoError(t, err)
		require.NoError(t, w.Close())
		w, err = fs.Resume(ctx, "/f") // several extents of odd sizes
		require.NoError(t, err)
	}
	require.NoError(t, w.Commit(ctx))
	require.NoError(t, w.Close())
	f, err := fs.Open(ctx, "/f")
	require.NoError(t, err)
	size := int64(len(data))
	for _, r := range [][2]int64{{0, -1}, {0, 1}, {1, -1}, {65535, 2}, {99_999, 2}, {131072, 131072}, {size - 1, -1},
		{size, -1}, {size + 5, -1}, {12345, 400_000}, {699_999, 200_002}, {5, 0}} {
		rd := f.Reader(ctx, r[0], r[1])
		got, err := io.ReadAll(rd)
		require.NoError(t, err)
		require.NoError(t, rd.Close())
		from := min(r[0], size)
		to := size
		if r[1] >= 0 {
			to = min(size, from+r[1])
		}
		if !bytes.Equal(got, data[from:to]) {
			t.Fatalf("range %v: %d bytes, %d expected", r, len(got), to-from)
		}
	}
	rd := f.Reader(ctx, 0, -1) // this reader is abandoned midway
	_, err = io.CopyN(io.Discard, rd, 100)
	require.NoError(t, err)
	require.NoError(t, rd.Close())
	_, err = rd.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.ErrClosedPipe, "read after close")
}

func TestOverwriteKeepsOldContentForReaders(t *testing.T) {
	s := kvtest.NewMem(1)
	now := time.Now()
	fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
	ctx := context.Background()
	old, fresh := kvtest.Random(400_000, 1), kvtest.Random(300_000, 2)
	require.NoError(t, fs.Put(ctx, "/f", old))
	f, err := fs.Open(ctx, "/f")
	require.NoError(t, err)
	require.NoError(t, fs.Put(ctx, "/f", fresh))
	r := f.Reader(ctx, 0, -1)
	got, err := io.ReadAll(r)
	require.NoError(t, err)
	if !bytes.Equal(got, old) {
		t.Fatal("a reader that was open before an overwrite did not see the old content")
	}
	before := len(s.Keys(1, "chunk:"))
	now = now.Add(3 * time.Hour)
	reaped, err := fs.store.EmptyTrash(ctx)
	require.NoError(t, err)
	if reaped.Chunks != 3 || len(s.Keys(1, "chunk:")) != before-3 {
		t.Fatalf("reaped %+v, %d of %d chunks left", reaped, len(s.Keys(1, "chunk:")), before)
	}
	now = now.Add(store.MinContentGrace) // The send intents expire.
	_, err = fs.store.EmptyTrash(ctx)
	require.NoError(t, err)
	mustGet(t, fs, "/f", fresh)
	require.Empty(t, s.Keys(1, "trash:"), "trash logs left")
}

func TestResumeAcrossProcesses(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		ctx := context.Background()
		var want []byte
		w, err := newTestFS(t, s, store.Options{}).Create(ctx, "/up/data")
		require.NoError(t, err)
		for i, n := range []int{10, 70_000, 0, 128 << 10, 500_000, 1} {
			piece := kvtest.Random(n, uint64(i))
			_, err = w.Write(piece)
			require.NoError(t, err)
			want = append(want, piece...)
			require.NoError(t, w.Close())
			require.NoError(t, w.Close())
			require.Equal(t, int64(len(want)), w.Size(), "size after close")
			fs := newTestFS(t, s, store.Options{})
			_, err := fs.Open(ctx, "/up/data")
			require.ErrorIs(t, err, ErrUnfinished, "open of an unfinished file")
			w, err = fs.Resume(ctx, "/up/data")
			require.NoError(t, err)
			require.Equal(t, int64(len(want)), w.Size(), "size after resume")
		}
		require.NoError(t, w.Commit(ctx))
		require.NoError(t, w.Close())
		mustGet(t, newTestFS(t, s, store.Options{}), "/up/data", want)
	})
}

// Polling the status of an upload during a PATCH opens a second writer. Closing that writer must
// not undo the upload's progress.
func TestIdleWriterChangesNothing(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	fs := newTestFS(t, s, store.Options{})
	ctx := context.Background()
	data := kvtest.Random(300_000, 3)
	w, err := fs.Create(ctx, "/up/data")
	require.NoError(t, err)
	_, err = w.Write(data)
	require.NoError(t, err)
	poll, err := fs.Resume(ctx, "/up/data")
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.NoError(t, poll.Close())
	w, err = fs.Resume(ctx, "/up/data")
	require.NoError(t, err)
	require.NoError(t, w.Commit(ctx))
	mustGet(t, fs, "/up/data", data)
}

func TestSecondWriterDoesNotSilentlyWin(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	ctx := context.Background()
	a, err := newTestFS(t, s, store.Options{}).Create(ctx, "/up/data")
	require.NoError(t, err)
	b, err := newTestFS(t, s, store.Options{}).Resume(ctx, "/up/data")
	require.NoError(t, err)
	_, err = a.Write([]byte("from a"))
	require.NoError(t, err)
	_, err = b.Write([]byte("from b"))
	require.NoError(t, err)
	require.NoError(t, a.Close())
	require.ErrorIs(t, b.Close(), quorum.ErrConcurrent, "the second writer")
	fs := newTestFS(t, s, store.Options{})
	w, err := fs.Resume(ctx, "/up/data")
	require.NoError(t, err)
	require.NoError(t, w.Commit(ctx))
	mustGet(t, fs, "/up/data", []byte("from a"))
}

func TestCancel(t *testing.T) {
	for _, state := range []string{"open", "closed", "committed", "committed and closed"} {
		t.Run(state, func(t *testing.T) {
			s := kvtest.NewMem(1)
			now := time.Now()
			fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
			ctx := context.Background()
			w, err := fs.Create(ctx, "/up/data")
			require.NoError(t, err)
			_, err = w.Write(kvtest.Random(300_000, 3))
			require.NoError(t, err)
			if strings.HasPrefix(state, "committed") {
				require.NoError(t, w.Commit(ctx))
			}
			if strings.HasSuffix(state, "closed") {
				require.NoError(t, w.Close())
			}
			require.NoError(t, w.Cancel(ctx))
			require.NoError(t, w.Cancel(ctx))
			require.NoError(t, w.Close())
			mustNotExist(t, fs, "/up/data")
			now = now.Add(3 * time.Hour)
			_, err = fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			require.Empty(t, s.Keys(1, "chunk:"), "chunks left")
		})
	}
}

func TestSessionIsOneRecord(t *testing.T) {
	s := kvtest.NewMem(1)
	now := time.Now()
	fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
	ctx := context.Background()
	require.NoError(t, fs.SetAttrs(ctx, "/up/1", map[string][]byte{"startedat": []byte("now")}, true))
	w, err := fs.Create(ctx, "/up/1")
	require.NoError(t, err)
	_, err = w.Write(kvtest.Random(200_000, 1))
	require.NoError(t, err)
	if !fs.StageAttrs("/up/1", map[string][]byte{"hash": []byte("state")}) {
		t.Fatal("the open writer was not found")
	}
	require.NoError(t, w.Close())
	upload, err := fs.Lookup(ctx, "/up/1")
	require.NoError(t, err)
	attrs, info := upload.Attrs(), upload.Info()
	if string(attrs["startedat"]) != "now" || string(attrs["hash"]) != "state" || !info.Open || info.Size != 200_000 {
		t.Fatalf("attributes %q, info %+v", attrs, info)
	}
	w, err = fs.Resume(ctx, "/up/1")
	require.NoError(t, err)
	require.NoError(t, w.Commit(ctx))
	require.NoError(t, fs.Move(ctx, "/up/1", "/blob"))
	mustGet(t, fs, "/blob", kvtest.Random(200_000, 1))
	require.ErrorIs(t, fs.SetAttrs(ctx, "/up/1", map[string][]byte{"hash": nil}, false), ErrNotExist, "attributes of a session that is gone")
	// The removal of the tombstone is scheduled in the background.
	require.Eventually(t, func() bool { return len(s.Keys(1, "trash:")) > 0 }, 20*time.Second, time.Millisecond)
	fs.store.Close()
	fs = newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
	now = now.Add(3 * time.Hour)
	_, err = fs.store.EmptyTrash(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"file:/blob"}, s.Keys(1, "file:"), "records left")
	mustGet(t, fs, "/blob", kvtest.Random(200_000, 1))
}

func TestDirectoryLogsAreCompacted(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		now := time.Now()
		fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		other := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		ctx := context.Background()
		require.NoError(t, fs.Put(ctx, "/d/stays", []byte("1")))
		for i := range 600 {
			p := fmt.Sprintf("/d/%040d", i)
			require.NoError(t, fs.Put(ctx, p, nil))
			require.NoError(t, fs.Delete(ctx, p))
			if i%100 == 0 {
				_, err := other.List(ctx, "/d") // caches a prefix of the log
				require.NoError(t, err)
			}
		}
		now = now.Add(48 * time.Hour)
		_, err := fs.dir("/d").Compact(ctx, func(before, after int) bool { return before > after })
		require.NoError(t, err)
		for _, g := range s.Groups() {
			if n := len(s.Values[g][format.DirKey("/d")].Data); n > 1000 {
				t.Fatalf("the log in group %d has %d bytes for one name", g, n)
			}
		}
		require.NoError(t, fs.Put(ctx, "/d/new", nil))
		for i, f := range []*FS{fs, other, newTestFS(t, s, store.Options{})} {
			entries, err := f.List(ctx, "/d")
			require.NoError(t, err)
			require.Equal(t, []string{"new", "stays"}, names(entries), "reader %d", i)
		}
	})
}

func TestMinorityOfGroupsDown(t *testing.T) {
	s := kvtest.NewMem(1, 2, 3)
	fs := newTestFS(t, s, store.Options{})
	ctx := context.Background()
	require.NoError(t, fs.Put(ctx, "/d/old", []byte("old")))
	require.NoError(t, fs.Put(ctx, "/d/gone", []byte("old")))
	s.SetDown(2, true)
	require.NoError(t, fs.Put(ctx, "/d/old", []byte("new")))
	big := kvtest.Random(300_000, 1)
	require.NoError(t, fs.Put(ctx, "/d/big", big))
	require.NoError(t, fs.Delete(ctx, "/d/gone"))
	s.SetDown(2, false)
	s.SetDown(1, true) // now the other groups must outvote group 2, which missed all these writes
	mustGet(t, fs, "/d/old", []byte("new"))
	mustGet(t, fs, "/d/big", big)
	mustNotExist(t, fs, "/d/gone")
	entries, err := newTestFS(t, s, store.Options{}).List(ctx, "/d")
	require.NoError(t, err)
	require.Equal(t, []string{"big", "old"}, names(entries))
	s.SetDown(3, true)
	var q *quorum.Error
	if _, err := fs.Get(ctx, "/d/old"); !errors.As(err, &q) || q.OK != 1 || q.Need != 2 {
		t.Fatalf("get without a majority: %v", err)
	}
	require.ErrorAs(t, fs.Put(ctx, "/d/x", nil), &q, "put without a majority")
	require.ErrorAs(t, fs.store.Check(ctx), &q, "check without a majority")
}

func TestDamageIsNeverServed(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		fs := newTestFS(t, s, store.Options{Timeout: time.Second})
		ctx := context.Background()
		big := kvtest.Random(300_000, 1)
		require.NoError(t, fs.Put(ctx, "/d/big", big))
		require.NoError(t, fs.Put(ctx, "/d/small", []byte("small")))
		s.Lock()
		for k, v := range s.Values[1] { // flip a bit in every value of one group
			v.Data = slices.Clone(v.Data)
			v.Data[len(v.Data)-1] ^= 1
			s.Values[1][k] = v
		}
		s.Unlock()
		for p, want := range map[string][]byte{"/d/big": big, "/d/small": []byte("small")} {
			got, err := fs.Get(ctx, p)
			switch {
			case len(s.Groups()) == 3 && err != nil:
				t.Fatalf("%s: %v although two groups have it", p, err)
			case err == nil && !bytes.Equal(got, want):
				t.Fatalf("%s: wrong bytes", p)
			case len(s.Groups()) == 1 && err == nil:
				t.Fatalf("%s: damage not noticed", p)
			}
		}
	})
}
