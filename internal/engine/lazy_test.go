package engine

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A change with Change.Lazy is not synced at once. A crash may undo only the most recent such
// changes, and never one that precedes an acknowledged change. Each record keeps the Info.Index of
// its most recent surviving change. The Raft log relies on both properties.
func TestCrashOfLazyChanges(t *testing.T) {
	longtest.Skip(t)
	for seed := range 20 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			const records, changes = 6, 150
			rng := rand.New(rand.NewPCG(uint64(seed), 1))
			fs := vfs.NewCrashableMem()
			s := newStore(t, Options{FS: fs, SegmentSize: 64 << 10})
			// versions holds the contents of each record, keyed by the Change.Index that wrote
			// them.
			versions := make([]map[uint64][]byte, records)
			for i := range versions {
				versions[i] = map[uint64][]byte{}
			}
			crashAt, acked := uint64(rng.IntN(changes)+1), uint64(0)
			var crashed *vfs.MemFS
			for index := uint64(1); index <= crashAt; index++ {
				n := rng.IntN(records)
				lazy, more, data := rng.IntN(7) > 0, rng.IntN(2) == 0, pattern(int(index), rng.IntN(3000))
				var whole []byte
				c, err := s.Update(t.Context(), key(n), func(old *Snapshot) (*Change, error) {
					change := &Change{Data: [][]byte{data}, Size: uint64(len(data)), Index: index, Lazy: lazy, Flags: 1<<indexShift - 1}
					if whole = data; more && old != nil {
						whole = append(append([]byte{}, versions[n][old.Info().Index]...), data...)
						change.Offset, change.Size = old.Info().Size, uint64(len(whole))
					}
					return change, nil
				})
				require.NoError(t, err)
				versions[n][index] = whole
				if !lazy {
					require.NoError(t, c.Wait(t.Context()))
					acked = index
				}
				newest, err := s.Newest(t.Context(), key(n))
				require.NoError(t, err)
				require.Equal(t, index, newest.Info().Index)
				newest.Close()
			}
			crashed = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 30, 70, 100}[seed%4], RNG: rng})

			for round := range 3 {
				if round == 2 {
					require.NoError(t, crashed.RemoveAll(filepath.Join("store", "index")))
				}
				r, err := Open("store", Options{FS: crashed, NoGaps: true, MinFree: 1, Logger: quiet, SegmentSize: 64 << 10})
				require.NoError(t, err)
				last, found := uint64(0), make([]uint64, records)
				for n := range records {
					if snap, err := r.Get(t.Context(), key(n)); err == nil {
						found[n] = snap.Info().Index
						require.EqualValues(t, 1<<indexShift-1, snap.Info().Flags)
						last = max(last, found[n])
						snap.Close()
					}
				}
				require.GreaterOrEqual(t, last, acked)
				for n := range records {
					want := uint64(0)
					for index := range versions[n] {
						if index <= last {
							want = max(want, index)
						}
					}
					require.Equal(t, want, found[n], "record %d, and changes up to %d are there", n, last)
					if want > 0 {
						requireRecord(t, r, key(n), versions[n][want])
					}
				}
				require.NoError(t, r.Compact(t.Context()))
				require.NoError(t, r.Close())
			}
		})
	}
}

// Commit.Wait always returns, regardless of the order in which concurrent changes finish.
func TestWaitReturnsAmongLazyChanges(t *testing.T) {
	s := newStore(t, Options{})
	var writers sync.WaitGroup
	for w := range 8 {
		writers.Go(func() {
			for i := range 300 {
				data := pattern(i, 1+w*500)
				c, err := s.Update(t.Context(), key(w), func(*Snapshot) (*Change, error) {
					return &Change{Data: [][]byte{data}, Size: uint64(len(data)), Lazy: w%2 == 0}, nil
				})
				if err == nil && (w%2 == 1 || i%10 == 0) {
					err = c.Wait(t.Context())
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
}

// A change with Change.Lazy causes no sync before its timer expires, even if the syncer is awake,
// as it is after the sync of an earlier change.
func TestLazyChangeWaitsForItsTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t, Options{FS: vfs.NewMem()})
		c, err := s.Update(t.Context(), key(1), func(*Snapshot) (*Change, error) {
			return &Change{Data: [][]byte{{1}}, Size: 1, Lazy: true}, nil
		})
		require.NoError(t, err)
		isDurable := func() bool {
			synctest.Wait()
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.durable >= c.seq
		}
		s.wakeSyncer()
		require.False(t, isDurable())
		time.Sleep(lazySync)
		require.True(t, isDurable())
	})
}
