package replicated_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// During a rolling upgrade, a batch of any size is split into entries that the older version can
// receive. A single change that is too large for the older version is refused, and does not block
// later changes.
func TestLargeWritesBesideOlderVersion(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 2)
		ms.outdated.Store(2)
		s, data := ms.store(1), make([]byte, consensus.MaxPortableEntrySize)
		const small = 16
		parts := make([]kv.Part, small+1)
		for i := range parts {
			parts[i] = kv.Part{Key: fmt.Sprint("dir:", i), Write: &kv.Write{Data: [][]byte{data[:len(data)/small]}, Flags: format.FlagsList}}
		}
		parts[small].Write.Data = [][]byte{data}
		s.Batch(t.Context(), 1, parts)
		require.ErrorContains(t, parts[small].Err, "upgrade all machines")
		for _, p := range parts[:small] {
			require.NoError(t, p.Err)
			v, err := ms.store(2).Read(t.Context(), 1, p.Key, 0, 1)
			require.NoError(t, err)
			require.EqualValues(t, len(data)/small, v.Size)
			v.Release()
		}
		require.NoError(t, writeNumber(t.Context(), s, "file:later", 1))
	})
}
