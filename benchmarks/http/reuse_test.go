package main

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

func TestReuseStartsEachRegistryOnce(t *testing.T) {
	memory, err := inMemory()
	require.NoError(t, err)
	var started []*server
	counted := kind{memory.name, func(ctx context.Context, with setup) (*server, error) {
		s, err := memory.start(ctx, with)
		started = append(started, s)
		return s, err
	}}
	kinds, stop := reuse([]kind{counted}, t.TempDir())
	c := comparison{kinds: kinds, rows: load.Rows[:2], scale: tiny, rounds: 2, dir: t.TempDir(), say: t.Logf}
	all, err := c.run(t.Context())
	require.NoError(t, stop())
	require.NoError(t, err)
	for _, m := range all {
		require.Len(t, m.values(rate), 2, m.Row)
	}
	require.Len(t, started, 1)
	require.Empty(t, started[0].processes)
}
