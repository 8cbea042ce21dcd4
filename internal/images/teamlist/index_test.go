package teamlist_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestIndexAgreesWithTheList(t *testing.T) {
	ctx, records := t.Context(), imagestest.NewStore(t, kvtest.NewMem(1), db.Options{}).Records()
	index, rng := teamlist.Webhooks.NewIndex(records), rand.New(rand.NewPCG(1, 1))
	var added []teamlist.Entry
	for i := range 150 {
		owner := fmt.Sprint(rng.IntN(3))
		switch n := rng.IntN(5); {
		case n < 3 || i == 0:
			e, err := teamlist.Webhooks.Add(ctx, records, owner, i, "lea")
			require.NoError(t, err)
			added = append(added, e)
		case n == 3:
			require.NoError(t, teamlist.Webhooks.End(ctx, records, added[rng.IntN(len(added))], nil))
		default: // An import brings only the revocation.
			require.NoError(t, records.Append(ctx, db.RevocationsList, format.Add(added[rng.IntN(len(added))].ID, records.Now())))
		}
		if rng.IntN(2) == 0 {
			continue
		}
		all, err := teamlist.Webhooks.Read(ctx, records)
		require.NoError(t, err)
		got, err := index.Read(ctx, owner)
		require.NoError(t, err)
		want := slices.DeleteFunc(all, func(e teamlist.Entry) bool { return e.Owner != owner })
		require.True(t, slices.EqualFunc(want, got, func(a, b teamlist.Entry) bool { return a.ID == b.ID }), "step %d", i)
	}
}
