package engine

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

// notesAreBookkeeping treats the records that begin with "note" as bookkeeping.
type notesAreBookkeeping struct{}

func (notesAreBookkeeping) IsBookkeeping(uint64) bool { return false }

func (notesAreBookkeeping) Content(_ Key, _ uint64, data []byte) [][]byte {
	if bytes.HasPrefix(data, []byte("note")) {
		return nil
	}
	return [][]byte{data}
}

// fillSegment makes the active segment so large that small records are a tiny part of it, and gives
// it some dead bookkeeping.
func fillSegment(t *testing.T, s *DB, n int) {
	require.NoError(t, set(s, key(1000+n), make([]byte, 400<<10)))
	require.NoError(t, set(s, key(999), []byte("note to overwrite")))
	require.NoError(t, set(s, key(999), []byte("note")))
}

func TestCompactContentCopiesOnlySegmentsWithDeletedContent(t *testing.T) {
	s := newStore(t, Options{SegmentSize: 512 << 10})
	for n := range 8 {
		fillSegment(t, s, n)
		content := fmt.Append(nil, "content ", n)
		require.NoError(t, set(s, key(100+n), content)) // like an upload
		require.NoError(t, set(s, key(n), content))
		require.NoError(t, remove(s, key(100+n)))
	}
	require.NoError(t, s.CompactContent(t.Context(), notesAreBookkeeping{}))
	require.Zero(t, s.copied.Load())

	require.NoError(t, remove(s, key(3)))
	require.NoError(t, s.CompactContent(t.Context(), notesAreBookkeeping{}))
	require.InDelta(t, 400<<10, s.copied.Load(), 1000)
}

// After random writes, appends, truncations, copies, and deletions, the files hold exactly the
// content that some record still has.
func TestCompactContentErasesDeletedContent(t *testing.T) {
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 1))
		s := newStore(t, Options{SegmentSize: 512 << 10})
		records := make([][]byte, 5)
		var written [][]byte
		for round := range 6 {
			for range 4 {
				n := r.IntN(len(records))
				piece := fmt.Appendf(nil, "<content %03d>", len(written))
				written = append(written, piece)
				switch r.IntN(5) {
				case 0:
					records[n] = piece
					require.NoError(t, set(s, key(n), piece))
				case 1:
					records[n] = append(bytes.Clone(records[n]), piece...)
					require.NoError(t, add(s, key(n), piece))
				case 2:
					records[n] = records[n][:min(len(records[n]), len(piece))]
					require.NoError(t, update(s, key(n), func(*Snapshot) *Change { return &Change{Size: uint64(len(records[n]))} }))
				case 3:
					records[n] = records[r.IntN(len(records))]
					require.NoError(t, set(s, key(n), records[n]))
				case 4:
					records[n] = nil
					require.NoError(t, remove(s, key(n)))
				}
			}
			fillSegment(t, s, round)
			require.NoError(t, s.CompactContent(t.Context(), notesAreBookkeeping{}))
			stored := segmentBytes(t, s)
			for _, piece := range written {
				require.Equal(t, bytes.Contains(bytes.Join(records, nil), piece), bytes.Contains(stored, piece), "seed %d: %s", seed, piece)
			}
		}
	}
}

func segmentBytes(t *testing.T, s *DB) []byte {
	s.compacting <- struct{}{}
	defer func() { <-s.compacting }()
	var all bytes.Buffer
	for _, name := range segmentFiles(t, s.opt.FS) {
		f, err := s.opt.FS.Open("store/" + name)
		require.NoError(t, err)
		_, err = io.Copy(&all, f)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	return all.Bytes()
}
