package backend

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

func TestExplainKeepsTheRemedy(t *testing.T) {
	c := ellipticstest.Start(t, 1, 1)
	s, err := Open(t.Context(), parameters(t, map[string]any{"nodes": c.Remotes(), "groups": "1"}), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	c.Stop(1)
	require.Eventually(t, func() bool { return s.Unreachable() != nil }, 30*time.Second, 10*time.Millisecond)

	require.ErrorContains(t, s.Explain(quorum.ErrGroupUnavailable), "start the nodes that are down")
	unbalanced := fmt.Errorf("run elliptics-registry merge --gone: %w", kv.ErrDegraded)
	require.Equal(t, unbalanced, s.Explain(unbalanced))
}
