package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// pausing is a reader that returns its data in parts, and pauses before some of the parts.
type pausing struct {
	data  []byte
	part  func() int
	pause func(at int)
	at    int
}

func (p *pausing) Read(b []byte) (int, error) {
	if p.at == len(p.data) {
		return 0, io.EOF
	}
	p.pause(p.at)
	n := copy(b, p.data[p.at:min(len(p.data), p.at+max(1, p.part()))])
	p.at += n
	return n, nil
}

// stored reads back the content that a writer has stored.
func stored(t *testing.T, r *Records, name string, content format.Content, inline []byte) []byte {
	t.Helper()
	reader := r.Reader(t.Context(), &format.Record{State: format.StateOpen, Name: name, Content: content, Inline: inline}, 0, -1)
	defer reader.Close()
	all := bytes.NewBuffer(make([]byte, 0, int(content.Size())+len(inline)+bytes.MinRead))
	_, err := all.ReadFrom(reader)
	require.NoError(t, err)
	return all.Bytes()
}

// Stalled uploads release their buffers so that other uploads can continue, and all uploads are
// intact in the end.
func TestWritersShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, limit = 20, 20*format.BlockSize + 4<<20
		r := newTestStore(t, kvtest.NewMem(1), Options{ChunkSize: 4 << 20, WriteMemory: limit})
		stalled := make(chan struct{})
		goOn := sync.OnceFunc(func() { close(stalled) })
		defer goOn()
		var clientsDone sync.WaitGroup
		for i := range clients {
			data := kvtest.Random(1<<20+i<<12, uint64(i))
			name := fmt.Sprintf("upload:%d", i)
			w := r.NewWriter(t.Context(), name)
			clientsDone.Go(func() {
				n, err := w.ReadFrom(&pausing{data: data, part: func() int { return 100_000 }, pause: func(at int) {
					if at > 900_000 {
						<-stalled
					}
				}})
				content, inline, ferr := w.Flush(context.Background())
				if err != nil || ferr != nil || n != int64(len(data)) {
					t.Errorf("%s: %d bytes, %v, %v", name, n, err, ferr)
					return
				}
				if !bytes.Equal(stored(t, r, name, content, inline), data) {
					t.Errorf("%s: other bytes were stored", name)
				}
			})
		}
		time.Sleep(time.Minute)
		require.True(t, r.writes.try(limit-clients*format.BlockSize), "stalled uploads hold more than a segment each")
		r.writes.release(limit - clients*format.BlockSize)

		w := r.NewWriter(t.Context(), "healthy")
		_, err := w.Write(kvtest.Random(9<<20, 1))
		require.NoError(t, err)
		_, _, err = w.Flush(t.Context())
		require.NoError(t, err)

		goOn()
		clientsDone.Wait()
		require.True(t, r.writes.try(limit), "all of the budget is back")
	})
}

// If no memory is freed in time, a new upload fails. A canceled upload stops waiting.
func TestNoMemoryForUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestStore(t, kvtest.NewMem(1), Options{WriteMemory: 4 * format.BlockSize})
		for i := range 4 {
			w := r.NewWriter(t.Context(), fmt.Sprint("held:", i))
			_, err := w.Write([]byte("a"))
			require.NoError(t, err)
			defer w.Abandon()
		}
		w := r.NewWriter(t.Context(), "late")
		_, err := w.Write([]byte("a"))
		require.ErrorIs(t, err, ErrBusy)
		w.Abandon()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w = r.NewWriter(ctx, "left")
		begun := time.Now()
		_, err = w.Write([]byte("a"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(begun))
		w.Abandon()
	})
}

// For any timing of the client and any memory limit, the stored content equals the input, and the
// number of extents is bounded.
func TestWriterWithStalls(t *testing.T) {
	longtest.SkipConcurrent(t)
	seeds := 40
	if testing.Short() {
		seeds = 8
	}
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(uint64(seed), 1))
			r := newTestStore(t, kvtest.NewMem(1), Options{
				ChunkSize: []int{64 << 10, 100_000, 256 << 10, 1 << 20}[rnd.IntN(4)], WriteMemory: int64(1+rnd.IntN(20)) * format.BlockSize,
			})
			var wait sync.WaitGroup
			for i := range 4 {
				seed := rnd.Uint64()
				wait.Go(func() {
					rnd := rand.New(rand.NewPCG(seed, 2))
					data := kvtest.Random(rnd.IntN(2<<20), seed)
					name := fmt.Sprint("upload:", i)
					pauseRate := rnd.IntN(3)
					var rec *format.Record
					sum, wantSum := sha256.New(), sha256.New()
					for at := 0; at < len(data); { // write in several parts, each with a resumed writer
						end := min(len(data), at+1+rnd.IntN(1<<20))
						w := r.NewWriter(t.Context(), name)
						if rec != nil {
							w = r.ResumeWriter(t.Context(), rec)
						}
						w.Sum = sum
						extents := 0
						if rec != nil {
							extents = len(rec.Content.Extents)
						}
						_, err := w.ReadFrom(&pausing{data: data[at:end], part: func() int { return rnd.IntN(90_000) }, pause: func(int) {
							if pauseRate > 0 && rnd.IntN(10) < pauseRate {
								time.Sleep(time.Duration(rnd.IntN(9)) * time.Second)
							}
						}})
						require.NoError(t, err)
						content, inline, err := w.Flush(t.Context())
						require.NoError(t, err)
						wantSum.Write(data[at:end])
						require.Equal(t, wantSum.Sum(nil), sum.Sum(nil))
						require.Equal(t, end, int(content.Size())+len(inline))
						require.LessOrEqual(t, len(content.Extents)-extents, maxExtents)
						rec = &format.Record{State: format.StateOpen, Name: name, Content: content, Inline: inline}
						at = end
					}
					if rec != nil && !bytes.Equal(stored(t, r, name, rec.Content, rec.Inline), data) {
						t.Errorf("seed %d: other bytes were stored", seed)
					}
				})
			}
			wait.Wait()
			require.True(t, r.writes.try(r.opt.WriteMemory), "all of the budget is back")
		})
	}
}
