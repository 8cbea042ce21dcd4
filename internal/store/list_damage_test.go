package store

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Each byte of a list is damaged in each number of replicas, without the storage noticing.
func TestListIsCompleteOrRefused(t *testing.T) {
	names := []string{"a", "b"}
	log := (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: "l"}).Append(nil)
	for _, name := range names {
		log = new(format.Add(name, 1)).Append(log)
	}
	for _, c := range []struct {
		groups, damaged int
		isRefused       bool
	}{{1, 1, true}, {2, 1, false}, {2, 2, true}, {3, 1, false}, {3, 2, true}} {
		for at := range log {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				mem := kvtest.NewMem([]uint32{1, 2, 3}[:c.groups]...)
				write := func(damaged int) {
					for i, g := range mem.Groups() {
						replica := slices.Clone(log)
						if i < damaged {
							replica[at] ^= 1
						}
						require.NoError(t, mem.Write(ctx, g, "l", kv.Write{Data: [][]byte{replica}}))
					}
				}
				write(c.damaged)
				s := newTestStore(t, mem, Options{})
				_, isFound, err := s.EachEntry(ctx, "l", func(format.ListEntry) {})
				require.NoError(t, err)
				require.True(t, isFound, "%v, byte %d", c, at)
				if c.isRefused {
					_, err = s.lists.Get("l").Compact(ctx, func(int, int) bool { return true })
					require.ErrorIs(t, err, ErrListDamaged)
					_, err = s.ListAll(ctx, "l")
					require.ErrorIs(t, err, ErrListDamaged)
					require.ErrorIs(t, s.ScanList(ctx, "l", func(format.ListEntry) error { return nil }), ErrListDamaged)
					write(0) // The disks recover.
				}
				require.Equal(t, names, namesIn(t, s, "l"), "%v, byte %d", c, at)
			})
		}
	}
}

// tearingStore cuts the next read short, as if an append were in progress.
type tearingStore struct {
	kv.Store
	tears atomic.Bool
}

func (s *tearingStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := s.Store.Read(ctx, group, key, offset, size)
	if err == nil && s.tears.Swap(false) {
		v.Data = v.Data[:len(v.Data)-1]
		v.Size--
	}
	return v, err
}

func TestTornReadIsNotDamage(t *testing.T) {
	groups := &tearingStore{Store: kvtest.NewMem(1)}
	s := newTestStore(t, groups, Options{})
	require.NoError(t, s.Append(t.Context(), "l", format.Add("a", s.Now())))
	groups.tears.Store(true)
	require.Equal(t, []string{"a"}, namesIn(t, s, "l"))
	groups.tears.Store(true)
	_, isDamaged, err := s.EachEntry(t.Context(), "l", func(format.ListEntry) {})
	require.NoError(t, err)
	require.False(t, isDamaged)
}

// observedStore calls a function before each read.
type observedStore struct {
	kv.Store
	beforeRead func(group uint32, offset uint64)
}

func (s *observedStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	s.beforeRead(group, offset)
	return s.Store.Read(ctx, group, key, offset, size)
}

// One replica has a gap, and another one is slow, so the first two answers are never enough.
func TestOneDamagedReplicaDisturbsNoReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := kvtest.NewMem(1, 2, 3)
		for _, g := range mem.Groups() {
			log := (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: "l"}).Append(nil)
			log = new(format.Add("a", 1)).Append(log)
			if g == 1 {
				log[len(log)-1] ^= 1
			}
			log = new(format.Add("b", 1)).Append(log)
			require.NoError(t, mem.Write(t.Context(), g, "l", kv.Write{Data: [][]byte{log}}))
		}
		groups := &observedStore{Store: mem}
		s := newTestStore(t, groups, Options{})
		var sawDamage, readAll atomic.Bool
		groups.beforeRead = func(group uint32, offset uint64) {
			if s.snapshot(s.lists.Get("l")).Damaged() {
				sawDamage.Store(true)
			}
			if offset == 0 {
				readAll.Store(true)
			}
			if group == 3 {
				time.Sleep(time.Second)
			}
		}
		for range 2 {
			readAll.Store(false)
			require.Equal(t, []string{"a", "b"}, namesIn(t, s, "l"))
			time.Sleep(time.Minute)
		}
		require.False(t, sawDamage.Load(), "a concurrent reader would have been refused")
		require.False(t, readAll.Load(), "the second read needs only the new entries")
	})
}
