package replicated

import (
	"bytes"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Readers of a borrowedBuffer get all data, no matter when the writer takes its memory back. A
// reader that is closed early gets a prefix of the data.
func TestBorrowedBuffer(t *testing.T) {
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 1))
		parts := make([][]byte, rng.IntN(6))
		for i := range parts {
			for range rng.IntN(40) {
				parts[i] = append(parts[i], byte(1+rng.IntN(255)))
			}
		}
		want := slices.Concat(parts...)
		l := borrow(parts)
		var all sync.WaitGroup
		for range rng.IntN(4) {
			r, piece, closed := l.open(), make([]byte, 1+rng.IntN(50)), rng.IntN(3) == 0
			if closed {
				all.Go(func() { assert.NoError(t, r.Close()) })
			}
			all.Go(func() {
				var got []byte
				var err error
				for n := 0; err == nil; runtime.Gosched() {
					n, err = r.Read(piece)
					got = append(got, piece[:n]...)
				}
				assert.True(t, bytes.HasPrefix(want, got), "seed %d", seed)
				assert.Equal(t, len(got) == len(want), err == io.EOF, "seed %d", seed)
				assert.True(t, closed || err == io.EOF, "seed %d: %v", seed, err)
			})
		}
		for range rng.IntN(5) {
			runtime.Gosched()
		}
		l.end()
		for _, p := range parts {
			clear(p)
		}
		all.Wait()
	}
}

func TestBorrowedBufferThatWasReadIsNotCopied(t *testing.T) {
	data := []byte("content")
	l := borrow([][]byte{data})
	_, err := io.ReadFull(l.open(), make([]byte, len(data)))
	require.NoError(t, err)
	l.end()
	require.Same(t, &data[0], &l.parts[0][0])
}

// The copy returns to the pool only after its last reader has finished.
func TestBorrowedCopyOutlivesTheFirstReader(t *testing.T) {
	want := bytes.Repeat([]byte("content"), 20_000)
	l := borrow([][]byte{want})
	first, second := l.open(), l.open()
	l.end()
	require.NoError(t, first.Close())
	require.NoError(t, first.Close())
	clear(Buffer(len(want)))
	got, err := io.ReadAll(second)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got))
}
