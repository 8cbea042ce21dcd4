package check_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// Group 1 acts as a dnet_ioserv that was killed while it wrote the key, and group 3 has missed it.
func TestScrubReplacesAPermanentlyRejectedReplica(t *testing.T) {
	for _, prefix := range []string{"blob:", "users:", "chunk:"} {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(1, 2, 3)
			r := newStore(t, groups)
			w := r.NewWriter(t.Context(), "blob:x")
			_, err := w.Write(kvtest.Random(100_000, 1))
			require.NoError(t, err)
			content, _, err := w.Flush(t.Context())
			require.NoError(t, err)
			require.NoError(t, r.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: r.Now(), Name: "blob:x", Content: content}))
			require.NoError(t, r.Append(t.Context(), "users:x", format.Add("app", r.Now())))

			torn := groups.Keys(1, prefix)[0]
			groups.RemovePrefix(3, torn)
			isRemoved := false
			groups.SetFaults(func(group uint32, op, key string) (_, _ error) {
				if group != 1 || key != torn || isRemoved {
					return nil, nil
				}
				if op != "remove" {
					return wire.ErrInvalid, nil
				}
				assert.Contains(t, groups.Values[3], torn, "groups 1 and 3 must not both lack the key")
				isRemoved = true
				return nil, nil
			}, nil)
			findings := syncAll(t, groups)
			require.Len(t, findings, 2)
			for _, f := range findings {
				require.True(t, f.Repaired, "%v", f)
			}
			require.Empty(t, syncAll(t, groups))
			require.Len(t, groups.Keys(1, torn), 1)
		})
	}
}
