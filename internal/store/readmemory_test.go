package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// lender is a store that counts its reads, and the bytes of the returned buffers that have not been
// released yet.
type lender struct {
	kv.Store
	out, reads, total atomic.Int64 // unreleased bytes, number of reads, and total bytes
}

func (l *lender) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := l.Store.Read(ctx, g, key, offset, size)
	if err != nil {
		return v, err
	}
	l.reads.Add(1)
	n := int64(len(v.Data))
	l.out.Add(n)
	l.total.Add(n)
	var once sync.Once
	return kv.NewValue(bytes.Clone(v.Data), v.Size, func() { once.Do(func() { l.out.Add(-n) }) }), nil
}

// stuckClient reads a given number of bytes, and then blocks until it is released.
type stuckClient struct {
	takes   int
	stuck   func()
	release chan struct{}
}

func (c *stuckClient) Write(p []byte) (int, error) {
	if c.takes -= len(p); c.takes < 0 {
		if c.stuck != nil {
			c.stuck()
			c.stuck = nil
		}
		<-c.release
	}
	return len(p), nil
}

// Stalled clients together use only a limited amount of memory, release their prefetched data, and
// do not block other clients.
func TestReadersShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, limit = 20, 8 << 20
		store := &lender{Store: kvtest.NewMem(1)}
		s := newTestStore(t, store, Options{ChunkSize: 1 << 20, ReadMemory: limit})
		data := kvtest.Random(3<<20, 1)
		rec := write(t, s, "big", data)
		synctest.Wait()
		store.out.Store(0) // reset the counter, because the buffers of record reads are never released

		release := make(chan struct{})
		let := sync.OnceFunc(func() { close(release) })
		defer let()
		var reading sync.WaitGroup
		for i := range clients {
			reading.Go(func() {
				r := s.Reader(t.Context(), rec, 0, -1)
				defer r.Close()
				var all bytes.Buffer
				n, err := r.WriteTo(io.MultiWriter(&stuckClient{takes: i << 16, release: release}, &all))
				if err != nil || n != int64(len(data)) || !bytes.Equal(all.Bytes(), data) {
					t.Errorf("client %d: %d bytes, %v", i, n, err)
				}
			})
		}
		synctest.Wait()
		// The limit allows for chunk headers, because each window may be read together with the
		// header of its chunk.
		most := int64(limit + clients*format.BlockSize + clients*4*format.ChunkDataAt(1<<20))
		require.LessOrEqual(t, store.out.Load(), most)

		time.Sleep(2 * readStall)
		synctest.Wait()
		require.LessOrEqual(t, store.out.Load(), most/2, "a stalled reader returns its unused buffers")

		r := s.Reader(t.Context(), rec, 0, -1)
		var all bytes.Buffer
		_, err := r.WriteTo(&all)
		require.NoError(t, err)
		require.True(t, bytes.Equal(data, all.Bytes()))
		require.NoError(t, r.Close())

		let()
		reading.Wait()
		require.Zero(t, store.out.Load())
		require.True(t, s.reads.try(limit), "all of the budget is back")
	})
}

// A slow client does not cause the same data to be prefetched and discarded repeatedly.
func TestSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &lender{Store: kvtest.NewMem(1)}
		s := newTestStore(t, store, Options{ChunkSize: 4 << 20})
		data := kvtest.Random(8<<20, 1)
		rec := write(t, s, "big", data)
		store.out.Store(0)
		r := s.Reader(t.Context(), rec, 0, -1)
		defer r.Close()
		var all bytes.Buffer
		before := store.total.Load()
		p := make([]byte, format.BlockSize)
		for {
			n, err := r.Read(p)
			all.Write(p[:n])
			if errors.Is(err, io.EOF) {
				break
			}
			require.NoError(t, err)
			time.Sleep(500 * time.Millisecond) // 128 KiB/s
		}
		require.True(t, bytes.Equal(data, all.Bytes()))
		require.LessOrEqual(t, store.total.Load()-before, int64(2*len(data)))
	})
}

// Reading a range of 1 MiB takes at most two requests, one for the chunk's header and one for the
// data, regardless of the offset at which the range begins.
func TestRangeIsOneWindow(t *testing.T) {
	store := &lender{Store: kvtest.NewMem(1)}
	s := newTestStore(t, store, Options{ChunkSize: 4 << 20})
	data := kvtest.Random(4<<20, 1)
	rec := write(t, s, "big", data)
	for _, at := range []int64{0, 1, 1 << 20, 1<<20 + 1, 3 << 20, 2<<20 - 1} {
		before := store.reads.Load()
		r := s.Reader(t.Context(), rec, at, 1<<20)
		got, err := io.ReadAll(r)
		require.NoError(t, err)
		require.NoError(t, r.Close())
		require.True(t, bytes.Equal(data[at:at+1<<20], got))
		require.LessOrEqual(t, store.reads.Load()-before, int64(2), "the header of the chunk and one window, at %d", at)
	}
}

// If the storage has high latency, a reader fetches entire chunks, and so needs few round trips. If
// the latency is low, the reader fetches smaller ranges.
func TestReadAheadAdaptsToLatency(t *testing.T) {
	longtest.Skip(t)
	data := kvtest.Random(36<<20, 1)
	roundTrips := func(latency time.Duration) (n int) {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(1)
			s := newTestStore(t, groups, Options{ChunkSize: 4 << 20})
			rec := write(t, s, "big", data)
			groups.SetFaults(nil, func() time.Duration { return latency })
			begun := time.Now()
			require.True(t, bytes.Equal(data, stored(t, s, rec.Name, rec.Content, rec.Inline)))
			n = int(time.Since(begun) / latency)
		})
		return n
	}
	require.LessOrEqual(t, roundTrips(farLatency), 6)
	near := roundTrips(farLatency / 10)
	require.GreaterOrEqual(t, near, len(data)/((windowAhead+1)*window))
	require.LessOrEqual(t, near, len(data)/window*2/3, "windows of one chunk wait for each other")
}
