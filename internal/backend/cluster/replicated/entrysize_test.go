package replicated_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A batch that is too large for one log entry arrives completely.
func TestLargeBatch(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 2)
		data := make([]byte, 3<<20)
		parts := make([]kv.Part, 7)
		for i := range parts {
			parts[i] = kv.Part{Key: fmt.Sprint("dir:", i), Write: &kv.Write{Data: [][]byte{data}, Flags: format.FlagsList}}
		}
		ms.store(1).Batch(t.Context(), 1, parts)
		for _, p := range parts {
			require.NoError(t, p.Err)
			v, err := ms.store(2).Read(t.Context(), 1, p.Key, 0, 1)
			require.NoError(t, err)
			require.EqualValues(t, len(data), v.Size)
			v.Release()
		}
	})
}
