package check_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A clock that is less than an hour ahead puts future timestamps into the trash log of the current
// hour. That log is corrected in place, while the logs of later hours are moved into it.
func TestRewriteTrashOfCurrentHour(t *testing.T) {
	ctx, groups := t.Context(), kvtest.NewMem(1)
	now := time.Now().Truncate(time.Hour).Add(5 * time.Minute)
	open := func(ahead time.Duration) *store.Records {
		s, err := store.New(groups, store.Options{Now: func() time.Time { return now.Add(ahead) }})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}
	var want []string
	for _, ahead := range []time.Duration{0, 30 * time.Minute, time.Hour, 2 * time.Hour} {
		require.NoError(t, open(ahead).AddTrash(ctx, format.TrashEntry{Tombstone: ahead.String()}))
		want = append(want, ahead.String())
	}

	s := open(0)
	c := check.NewChecker(s, check.Options{Repair: true})
	checkAll := func(f func(context.Context, *check.Copies) ([]check.Finding, error)) []check.Finding {
		list, err := c.Slice(ctx, 0, 1)
		require.NoError(t, err)
		found := make([][]check.Finding, len(list))
		var g errgroup.Group
		for i, copies := range list {
			g.Go(func() (err error) {
				found[i], err = f(ctx, copies)
				return err
			})
		}
		require.NoError(t, g.Wait())
		return slices.Concat(found...)
	}
	r := c.NewRewriter(nil)
	checkAll(r.Collect)
	_, err := r.Seal(ctx)
	require.NoError(t, err)
	checkAll(r.Rewrite)
	require.NoError(t, r.Finish(ctx))
	require.Empty(t, checkAll(c.CheckFuture))

	logs, err := s.ReadTrash(ctx, format.TrashHour(s.Now()), 1)
	require.NoError(t, err)
	var got []string
	format.EachTrash(logs[0].Value, func(e format.TrashEntry) { got = append(got, e.Tombstone) })
	require.ElementsMatch(t, want, got)
}
