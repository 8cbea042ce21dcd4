package kv_test

import (
	"crypto/sha512"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// An overlay responds like a real copy of its store, and never changes that store.
func TestOverlayBehavesLikeACopy(t *testing.T) {
	ctx, keys := t.Context(), []string{"a", "b", "c"}
	contents := func(s kv.Store, key string, offset, size uint64) string {
		v, err := s.Read(ctx, 1, key, offset, size)
		defer v.Release()
		if err != nil {
			return fmt.Sprint(kv.IsNotFound(err), kv.IsPastEnd(err))
		}
		return fmt.Sprint(string(v.Data), " of ", v.Size)
	}
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		base, untouched, want := kvtest.NewMem(1), kvtest.NewMem(1), kvtest.NewMem(1)
		for _, s := range []kv.Store{base, untouched, want} {
			require.NoError(t, s.Write(ctx, 1, "a", kv.Write{Data: [][]byte{[]byte("stored")}, Timestamp: 1}))
		}
		overlay, written := kv.NewOverlay(base, 1<<20), make(map[string]bool)
		for step := range 30 {
			key := keys[random.IntN(len(keys))]
			w := kv.Write{Data: [][]byte{fmt.Append(nil, step), []byte(".")}, Timestamp: format.Timestamp(2 + random.IntN(9))}
			switch random.IntN(5) {
			case 0:
				require.Equal(t, kv.IsNotFound(want.Remove(ctx, 1, key)), kv.IsNotFound(overlay.Remove(ctx, 1, key)))
				continue
			case 1:
				w.Append = true
			case 2:
				w.IfNotNewer = true
			case 3:
				if sum := sha512.Sum512(fmt.Append(nil, step-1, ".")); written[key] {
					w.IfSum = &sum
				}
			}
			written[key] = true
			require.Equal(t, kv.IsConflict(want.Write(ctx, 1, key, w)), kv.IsConflict(overlay.Write(ctx, 1, key, w)), "seed %d, step %d", seed, step)
			offset, size := random.Uint64N(5), random.Uint64N(5)
			for _, key := range keys {
				require.Equal(t, contents(want, key, offset, size), contents(overlay, key, offset, size), "seed %d, step %d", seed, step)
				require.Equal(t, contents(untouched, key, 0, 0), contents(base, key, 0, 0))
			}
		}
	}
}

func TestOverlayIsBounded(t *testing.T) {
	overlay := kv.NewOverlay(kvtest.NewMem(1), 1000)
	w := kv.Write{Data: [][]byte{make([]byte, 600)}}
	require.NoError(t, overlay.Write(t.Context(), 1, "a", w))
	require.NoError(t, overlay.Write(t.Context(), 1, "a", w), "a replaced value frees its memory")
	require.ErrorIs(t, overlay.Write(t.Context(), 1, "b", w), kv.ErrOverlayFull)
}

func TestOverlaysShareTheMemoryForLargeValues(t *testing.T) {
	previous := debug.SetMemoryLimit(30 << 20)
	defer debug.SetMemoryLimit(previous)
	first := kv.NewOverlay(kvtest.NewMem(1), 1<<30)
	second := kv.NewOverlay(kvtest.NewMem(1), 1<<30)
	defer second.Close()
	large := kv.Write{Data: [][]byte{make([]byte, 4<<20)}}
	for _, key := range []string{"a", "b", "b"} {
		require.NoError(t, first.Write(t.Context(), 1, key, large))
	}
	require.ErrorIs(t, second.Write(t.Context(), 1, "a", large), kv.ErrOverlayFull)
	require.NoError(t, second.Write(t.Context(), 1, "small", kv.Write{Data: [][]byte{{1}}}))
	first.Close()
	require.NoError(t, second.Write(t.Context(), 1, "a", large))
}

func TestNestedOverlaysPauseLikeOne(t *testing.T) {
	duration := func(depth int) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			var s kv.Store = kvtest.NewMem(1)
			for range depth {
				s = kv.NewOverlay(s, 1<<20)
			}
			began := time.Now()
			for range 100 {
				time.Sleep(10 * time.Millisecond) // the work between two reads
				_, err := s.Read(t.Context(), 1, "a", 0, 0)
				require.True(t, kv.IsNotFound(err))
			}
			took = time.Since(began)
		})
		return took
	}
	require.Equal(t, duration(1), duration(2))
}
