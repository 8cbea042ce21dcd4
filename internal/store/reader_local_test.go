package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// nearby is a store that simulates groups on an embedded node.
type nearby struct {
	*kvtest.Mem
	// spoil, if not nil, corrupts the data that is read, or returns an error.
	spoil func(p []byte) error
}

func (n *nearby) OpenLocal(_ context.Context, group uint32, key string, _ int) (io.ReaderAt, error) {
	return nearValue{n, group, key}, nil
}

type nearValue struct {
	*nearby
	group uint32
	key   string
}

func (v nearValue) ReadAt(p []byte, offset int64) (int, error) {
	v.Lock()
	found, ok := v.Values[v.group][v.key]
	v.Unlock()
	if !ok {
		return 0, errors.New("is gone")
	}
	n, err := bytes.NewReader(found.Data).ReadAt(p, offset)
	if err == nil && v.spoil != nil {
		err = v.spoil(p)
	}
	return n, err
}

// Content that an embedded node stores is read directly, without requests.
func TestLocalContentNeedsNoRequest(t *testing.T) {
	store := &nearby{Mem: kvtest.NewMem(1)}
	s := newTestStore(t, store, Options{ChunkSize: 1 << 20})
	data := kvtest.Random(3<<20+12345, 1)
	rec := write(t, s, "big", data)
	before := store.Calls
	var got bytes.Buffer
	r := s.Reader(t.Context(), rec, 1000, int64(len(data)-3000))
	_, err := r.WriteTo(&got)
	require.NoError(t, err)
	require.NoError(t, r.Close())
	require.True(t, bytes.Equal(data[1000:len(data)-2000], got.Bytes()))
	require.Equal(t, before, store.Calls)
}

// However the content on an embedded node is corrupted, readers never get wrong bytes. They get the
// correct bytes as long as one group has an intact copy.
func TestLocalContentIsVerified(t *testing.T) {
	seeds := 60
	if testing.Short() {
		seeds = 15
	}
	for seed := range seeds {
		rnd := rand.New(rand.NewPCG(uint64(seed), 3))
		store := &nearby{Mem: kvtest.NewMem([]uint32{1, 2, 3}[:1+rnd.IntN(3)]...)}
		s := newTestStore(t, store, Options{ChunkSize: []int{64 << 10, 100_000, 256 << 10, 1 << 20}[rnd.IntN(4)], ReadMemory: int64(1+rnd.IntN(40)) * format.BlockSize})
		data := kvtest.Random(1+rnd.IntN(1<<20), uint64(seed))
		rec := write(t, s, fmt.Sprint("blob ", seed), data)
		faultRate := rnd.IntN(3)
		store.spoil = func(p []byte) error {
			switch {
			case rnd.IntN(20) >= faultRate:
			case rnd.IntN(2) == 0:
				return errors.New("the disk failed")
			default:
				p[rnd.IntN(len(p))] ^= 1 << rnd.IntN(8)
			}
			return nil
		}
		for range 4 {
			from := rnd.IntN(len(data))
			length := 1 + rnd.IntN(len(data)-from)
			r := s.Reader(t.Context(), rec, int64(from), int64(length))
			var got bytes.Buffer
			var err error
			if rnd.IntN(2) == 0 {
				_, err = r.WriteTo(&got)
			} else {
				_, err = io.CopyBuffer(struct{ io.Writer }{&got}, struct{ io.Reader }{r}, make([]byte, 1+rnd.IntN(100_000)))
			}
			require.NoError(t, err, "seed %d", seed)
			require.True(t, bytes.Equal(data[from:from+length], got.Bytes()), "seed %d: other bytes", seed)
			require.NoError(t, r.Close())
		}
		require.True(t, s.reads.try(s.opt.ReadMemory), "all of the budget is back")
		s.reads.release(s.opt.ReadMemory)
	}
}

// Readers of a slow local disk share the large windows, which a single reader gets for itself.
func TestLocalReadersShareReadAhead(t *testing.T) {
	data := kvtest.Random(28<<20, 1)
	mostHeld := func(readers int) (most int64) {
		synctest.Test(t, func(t *testing.T) {
			store := &nearby{Mem: kvtest.NewMem(1), spoil: func([]byte) error { return errors.New("not in the page cache") }}
			s := newTestStore(t, store, Options{ChunkSize: 4 << 20, ReadMemory: 128 << 20})
			rec := write(t, s, "big", data)
			store.SetFaults(nil, func() time.Duration { return farLatency })
			for range readers - 1 {
				defer s.Reader(t.Context(), rec, 0, -1).Close()
			}
			r := s.Reader(t.Context(), rec, 0, -1)
			defer r.Close()
			got := make([]byte, format.BlockSize)
			for at := 0; at < len(data); at += len(got) {
				_, err := io.ReadFull(r, got)
				require.NoError(t, err)
				require.True(t, bytes.Equal(data[at:at+len(got)], got))
				most = max(most, s.reads.used.Load())
			}
		})
		return most
	}
	require.Greater(t, mostHeld(1), int64(2*farWindow))
	require.LessOrEqual(t, mostHeld(4), int64((windowAhead+1)*window))
}
