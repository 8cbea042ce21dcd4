package check_test

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// countingDisk counts the checks of each value.
type countingDisk struct {
	*kvtest.Mem
	kv.DiskChecker
	checks map[wire.ID]int
}

func (d *countingDisk) CheckDisk(_ context.Context, _ uint32, id wire.ID) error {
	d.checks[id]++
	return nil
}

// A chunk is checked once, before the reader reaches it, but not so early that the check would
// escape the reader's rate limit.
func TestContentCheckStaysJustAheadOfItsReader(t *testing.T) {
	const chunkSize = 4 << 20
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		disk := &countingDisk{Mem: kvtest.NewMem(1), checks: make(map[wire.ID]int)}
		rec := new(format.Record)
		offsets := make(map[wire.ID]int)
		size := 0
		for range 1 + random.IntN(20) {
			x := format.Extent{ID: format.NewContentID(), Chunk: chunkSize, Size: 1 + random.Uint64N(1<<random.IntN(27))}
			rec.Content.Extents = append(rec.Content.Extents, x)
			for n := range x.Chunks() {
				offsets[disk.ID(format.ChunkKey(x.ID, n))] = size + n*chunkSize
			}
			size += int(x.Size)
		}

		content := check.NewChecker(newStore(t, disk), check.Options{}).NewContentCheck(rec)
		for read, n := 0, 0; read < size; read += n {
			require.Empty(t, content.Advance(t.Context(), n))
			for id, offset := range offsets {
				isNear, isFar := offset <= read+chunkSize, offset > read+3*chunkSize
				if (isNear && disk.checks[id] != 1) || (isFar && disk.checks[id] != 0) {
					t.Fatalf("seed %d: after %d bytes, the chunk at %d has had %d checks", seed, read, offset, disk.checks[id])
				}
			}
			n = 1 + random.IntN(chunkSize)
		}
	}
}
