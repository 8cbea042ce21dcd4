package driverfs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestReadersHealChunks(t *testing.T) {
	for _, lose := range []string{"damaged", "missing", "cut off"} {
		t.Run(lose, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := kvtest.NewMem(1, 2, 3)
				fs := newTestFS(t, s, store.Options{})
				ctx := context.Background()
				data := kvtest.Random(1<<20, 1)
				require.NoError(t, fs.Put(ctx, "/blob", data))
				want := s.Snapshot(3, "chunk:")
				for _, g := range []uint32{1, 2} {
					switch lose {
					case "damaged":
						s.Damage(g, "chunk:")
					case "missing":
						s.RemovePrefix(g, "chunk:")
					case "cut off":
						s.Lock()
						for k, v := range s.Values[g] {
							if strings.HasPrefix(k, "chunk:") {
								v.Data = v.Data[:len(v.Data)/3]
								s.Values[g][k] = v
							}
						}
						s.Unlock()
					}
				}
				// A reader repairs only the copies that it reads. Of three consecutive chunks, it
				// begins one with group 1, and one with group 2.
				intact := func(group uint32) (n int) {
					for key, v := range s.Snapshot(group, "chunk:") {
						if v == want[key] {
							n++
						}
					}
					return n
				}
				third := len(want) / 3
				require.Positive(t, third)
				healed := func() bool { return intact(1) >= third && intact(2) >= 2*third }
				// Retry for a while, because the repairs run in the background.
				for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
					mustGet(t, fs, "/blob", data)
					if healed() {
						return
					}
				}
				t.Fatal("the groups still differ")
			})
		})
	}
}

// If a blob is lost in every group, it is never served, it is reported as missing, and the next
// push restores it.
func TestQuarantine(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		for _, lose := range []string{"chunk:", "file:/blobs/"} {
			now := time.Now()
			fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
			ctx := context.Background()
			data := kvtest.Random(1<<20, 1)
			p := "/blobs/" + lose[:4]
			require.NoError(t, fs.Put(ctx, p, data))
			for _, g := range s.Groups() {
				s.Damage(g, lose)
			}
			_, err := fs.Get(ctx, p)
			require.Error(t, err, "damaged content was read")
			_, err = fs.Get(ctx, p)
			require.ErrorIs(t, err, ErrQuarantined, "damaged everywhere")
			info, err := fs.Stat(ctx, p)
			require.NoError(t, err)
			if !info.Quarantined || !listed(t, fs, p) {
				t.Fatalf("%+v", info)
			}
			require.ErrorIs(t, fs.Move(ctx, p, "/elsewhere"), ErrQuarantined)
			require.ErrorIs(t, fs.Renew(ctx, p), ErrQuarantined)
			require.NoError(t, fs.Put(ctx, "/session", data))
			require.NoError(t, fs.Move(ctx, "/session", p)) // pushed again
			mustGet(t, fs, p, data)
			for _, g := range s.Groups() {
				s.Damage(g, lose)
			}
			_, _ = fs.Get(ctx, p)
			require.NoError(t, fs.Delete(ctx, p))
			mustNotExist(t, fs, p)
			require.False(t, listed(t, fs, p), "listed after the deletion")
			now = now.Add(5 * time.Hour)
			_, err = fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			if lose == "chunk:" && len(s.Keys(1, "chunk:")) > 0 {
				t.Fatal("damaged content was not removed")
			}
			for _, g := range s.Groups() {
				s.RemovePrefix(g, "")
			}
		}
	})
}

// A file is quarantined if one of its chunks is missing in every group, just as if the chunk were
// corrupted.
func TestQuarantineOfMissingContent(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		fs := newTestFS(t, s, store.Options{})
		ctx := context.Background()
		data := kvtest.Random(1<<20, 1)
		require.NoError(t, fs.Put(ctx, "/blob", data))
		keys := s.Keys(1, "chunk:")
		for _, g := range s.Groups() {
			s.RemovePrefix(g, keys[len(keys)-1])
		}
		_, err := fs.Get(ctx, "/blob")
		require.Error(t, err, "content without its end was read")
		_, err = fs.Get(ctx, "/blob")
		require.ErrorIs(t, err, ErrQuarantined, "missing everywhere")
		require.NoError(t, fs.Put(ctx, "/blob", data))
		mustGet(t, fs, "/blob", data)
	})
}

// An unreachable group may have the data that the other groups have lost.
func TestNoQuarantineWhileGroupIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := kvtest.NewMem(1, 2, 3)
		fs := newTestFS(t, s, store.Options{})
		ctx := context.Background()
		data := kvtest.Random(1<<20, 1)
		require.NoError(t, fs.Put(ctx, "/blob", data))
		s.Damage(1, "chunk:")
		s.Damage(2, "chunk:")
		s.SetDown(3, true)
		if _, err := fs.Get(ctx, "/blob"); err == nil || errors.Is(err, ErrQuarantined) {
			t.Fatal(err)
		}
		info, err := fs.Stat(ctx, "/blob")
		require.NoError(t, err)
		require.False(t, info.Quarantined, "quarantined although a group did not answer")
		s.SetDown(3, false)
		mustGet(t, fs, "/blob", data)
	})
}

// Corrupted copies of a record are repaired from another group, if that group certainly has the
// newest version.
func TestDamagedRecordsAreRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for groups, bad := range map[int]int{2: 1, 3: 1, 5: 2} {
			var list []uint32
			for g := range groups {
				list = append(list, uint32(g+1))
			}
			s := kvtest.NewMem(list...)
			fs := newTestFS(t, s, store.Options{})
			ctx := context.Background()
			require.NoError(t, fs.Put(ctx, "/file", []byte("content")))
			for _, all := range []bool{false, true} {
				for g := range bad {
					s.Damage(uint32(g+1), "file:")
				}
				reader := newTestFS(t, s, store.Options{AllGroups: all})
				mustGet(t, reader, "/file", []byte("content"))
				reader.store.Close()
				if groups == 2 || all {
					if want, got := s.Snapshot(uint32(groups), "file:"), s.Snapshot(1, "file:"); fmt.Sprint(want) != fmt.Sprint(got) {
						t.Errorf("%d groups: the damaged copy is still there", groups)
					}
				}
			}
		}
	})
}
