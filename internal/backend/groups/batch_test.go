package groups_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A batch has the same effect as its parts sent one by one, even while the records are spread over
// several nodes.
func TestBatch(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, nodes := range map[string][2]int{"one node": {1, 1}, "several": {3, 3}, "one has joined": {2, 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := start(t, nodes[0], nodes[1])
			f.populate()
			if nodes[1] < nodes[0] {
				f.join(nodes[1])
			}
			var parts []kv.Part
			for i := range keys {
				entry := format.Add("new", 200)
				parts = append(parts,
					kv.Part{Key: fmt.Sprint("blob:", i), Size: kv.MaxRecord},
					kv.Part{Key: fmt.Sprint("missing:", i), Size: kv.MaxRecord},
					kv.Part{Key: fmt.Sprint("users:", i), Write: &kv.Write{
						Data: [][]byte{entry.Append(nil)}, Timestamp: 200, Flags: format.FlagsList, Append: true,
					}},
				)
			}
			f.store.Batch(t.Context(), 1, parts)
			for i := range keys {
				there, missing, appended := parts[3*i], parts[3*i+1], parts[3*i+2]
				require.NoError(t, there.Err)
				require.Contains(t, string(there.Value.Data), "old")
				there.Value.Release()
				require.True(t, kv.IsNotFound(missing.Err), "%v", missing.Err)
				require.NoError(t, appended.Err)
				require.Len(t, f.names(appended.Key), 2)
			}
		})
	}
}
