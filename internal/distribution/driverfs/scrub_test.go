package driverfs

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func scrub(t testing.TB, fs *FS, repair bool) (findings []check.Finding) {
	t.Helper()
	ctx := context.Background()
	c := NewChecker(fs, CheckOptions{Options: check.Options{Repair: repair}})
	list, err := c.Slice(ctx, 0, 1)
	require.NoError(t, err)
	for _, s := range list {
		f, err := c.Sync(ctx, s)
		require.NoError(t, err)
		findings = append(findings, f...)
	}
	return findings
}

// Scrub backfills a group that has lost some or all of its data.
func TestScrub(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for _, lost := range []string{"everything", "chunks", "records", "damaged", "cut log"} {
		t.Run(lost, func(t *testing.T) {
			s := kvtest.NewMem(1, 2, 3)
			now := time.Now()
			opt := store.Options{Now: func() time.Time { return now }}
			fs := newTestFS(t, s, opt)
			ctx := context.Background()
			for i := range 10 {
				p := fmt.Sprintf("/d%d/file", i%3)
				require.NoError(t, fs.Put(ctx, p, kvtest.Random(i*60_000, uint64(i))))
				require.NoError(t, fs.Move(ctx, p, fmt.Sprintf("/m/%d", i)))
			}
			require.NoError(t, fs.Delete(ctx, "/m/3"))
			require.NoError(t, fs.Delete(ctx, "/d0"))
			fs.store.Close()
			fs = newTestFS(t, s, opt)
			now = now.Add(5 * time.Hour)
			_, err := fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			scrub(t, fs, true) // catch writes that were still in flight
			require.Empty(t, scrub(t, fs, true))
			want := s.Snapshot(2, "")
			switch lost {
			case "everything":
				s.RemovePrefix(1, "")
			case "chunks":
				s.RemovePrefix(1, "chunk:")
			case "records":
				s.RemovePrefix(1, "file:")
			case "damaged":
				s.Damage(1, "chunk:")
				s.Damage(1, "file:")
				s.Damage(1, "owner:")
				s.Damage(1, "dir:")
			case "cut log":
				s.Lock()
				for k, v := range s.Values[1] {
					if strings.HasPrefix(k, "dir:") {
						v.Data = v.Data[:len(v.Data)/2]
						s.Values[1][k] = v
					}
				}
				s.Unlock()
			}
			if f := scrub(t, fs, false); len(f) == 0 || len(unrepaired(f)) != len(f) {
				t.Fatalf("dry run: %v", f)
			}
			require.Empty(t, unrepaired(scrub(t, fs, true)))
			require.Empty(t, scrub(t, fs, true))
			got := s.Snapshot(1, "")
			for key, v := range want {
				if strings.HasPrefix(key, "dir:") { // directory logs have the same entries, but in any order
					a, b := emptyDir(key), emptyDir(key)
					a.Add([]byte(v))
					b.Add([]byte(got[key]))
					if len(a.Lacks(b))+len(b.Lacks(a)) > 0 {
						t.Errorf("%s differs", key)
					}
				} else if !strings.HasPrefix(key, "trash:") && got[key] != v {
					t.Errorf("%s differs", key)
				}
			}
			s.SetDown(2, true)
			s.SetDown(3, true)
			alone := newTestFS(t, &one{s}, store.Options{})
			for i := range 10 {
				if i != 3 {
					mustGet(t, alone, fmt.Sprintf("/m/%d", i), kvtest.Random(i*60_000, uint64(i)))
				}
			}
		})
	}
}

// one is a store that exposes only group 1 of another store.
type one struct{ *kvtest.Mem }

func (one) Groups() []uint32 { return []uint32{1} }

// Scrub also replaces a damaged copy whose timestamp is newer than the acknowledged write.
func TestScrubReplacesDamageThatLooksNewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := kvtest.NewMem(1, 2, 3)
		fs := newTestFS(t, s, store.Options{})
		require.NoError(t, fs.Put(context.Background(), "/file", []byte("content")))
		s.Lock()
		v := s.Values[2]["file:/file"]
		v.Data, v.Timestamp = []byte("damaged"), v.Timestamp+5
		s.Values[2]["file:/file"] = v
		s.Unlock()
		require.Empty(t, unrepaired(scrub(t, fs, true)))
		require.Empty(t, scrub(t, fs, true))
	})
}

// Scrub quarantines a file whose content is missing in every group, and lifts the quarantine when
// the content is back.
func TestScrubQuarantines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := kvtest.NewMem(1, 2, 3)
		fs := newTestFS(t, s, store.Options{})
		ctx := context.Background()
		data := kvtest.Random(400_000, 1)
		require.NoError(t, fs.Put(ctx, "/blob", data))
		rec, err := fs.groups.ReadRecord(ctx, "/blob")
		require.NoError(t, err)
		key := format.ChunkKey(rec.Content.Extents[0].ID, 1)
		for _, lose := range []string{"damaged", "missing"} {
			backup := s.Snapshot(3, key)
			for _, g := range s.Groups() {
				if lose == "damaged" {
					s.Damage(g, key)
				} else {
					s.RemovePrefix(g, key)
				}
			}
			if f := problems(scrub(t, fs, true)); f["lost content"] == 0 {
				t.Fatalf("%s: %v", lose, f)
			}
			_, err := fs.Get(ctx, "/blob")
			require.ErrorIs(t, err, ErrQuarantined)
			s.Lock()
			for k, v := range backup {
				s.Values[3][k] = kvtest.Stored{Data: []byte(v), Timestamp: 1, Flags: format.FlagsChunk}
			}
			s.Unlock()
			scrub(t, fs, true)
			require.Empty(t, unrepaired(scrub(t, fs, true)))
			mustGet(t, fs, "/blob", data)
		}
	})
}
