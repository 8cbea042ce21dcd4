package stall

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// However the output pauses, no write waits longer than timeout, and each line either arrives in
// order or is counted as lost.
func TestLinesArriveOrAreCounted(t *testing.T) {
	const writers, lines = 4, 50
	padding := strings.Repeat(" ", maxQueued/64)
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			var last [writers]int
			arrived := 0
			w := NewWriter(writerFunc(func(p []byte) (int, error) {
				if random.IntN(50) == 0 {
					time.Sleep(time.Duration(random.Int64N(int64(3 * timeout))))
				}
				assert.Greater(t, int(p[1]), last[p[0]], "seed %d", seed)
				last[p[0]] = int(p[1])
				arrived++
				return len(p), nil
			}))
			var all sync.WaitGroup
			for writer := range writers {
				all.Go(func() {
					for n := 1; n <= lines; n++ {
						began := time.Now() // The clock is simulated.
						_, err := fmt.Fprintf(w, "%c%c%s", writer, n, padding)
						assert.NoError(t, err)
						assert.LessOrEqual(t, time.Since(began), timeout)
					}
				})
			}
			all.Wait()
			time.Sleep(time.Hour)
			state := w.State()
			require.Zero(t, state.Queued)
			require.Equal(t, writers*lines, arrived+state.Lost, "seed %d", seed)
		})
	}
}

func TestErrorsAreReturnedOrCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, pipe := io.Pipe()
		w := NewWriter(pipe)
		_, err := w.Write([]byte("queued"))
		require.NoError(t, err)
		require.Equal(t, State{IsStalled: true, Queued: 1}, w.State())

		require.NoError(t, reader.Close())
		synctest.Wait()
		_, err = w.Write([]byte("refused"))
		require.ErrorIs(t, err, io.ErrClosedPipe)
		require.Equal(t, 1, w.State().Lost)
	})
}
