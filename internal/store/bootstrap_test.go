package store_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// contested is a new storage in which another process records that the second group is empty, just
// before this process marks that group.
type contested struct {
	*kvtest.Mem
	hasLost atomic.Bool
}

func (c *contested) MarkBootstrap(ctx context.Context, group uint32, lostAt format.Timestamp, count int) error {
	if group == 2 && !c.hasLost.Swap(true) {
		c.ReplaceDisk(group)
	}
	return c.Mem.MarkBootstrap(ctx, group, lostAt, count)
}

func TestFirstWriteSurvivesAConcurrentStart(t *testing.T) {
	groups := &contested{Mem: kvtest.NewMem(1, 2)}
	for _, g := range []uint32{1, 2} {
		groups.ReplaceDisk(g)
	}
	records, err := store.New(groups, store.Options{})
	require.NoError(t, err)
	defer records.Close()
	require.NoError(t, records.Save(t.Context(), "first", []byte("value")))
	require.True(t, groups.hasLost.Load())
}
