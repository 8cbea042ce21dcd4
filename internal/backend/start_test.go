package backend

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestCommandsUseTheStartOfTheRunningNode(t *testing.T) {
	longtest.Skip(t)
	for name, c := range map[string]struct {
		settings map[string]any
		isSingle bool
	}{
		"single server":  {map[string]any{}, true},
		"several groups": {map[string]any{"groups": []any{1, 2, 3}}, false},
		"other clients":  {map[string]any{"listen": "127.0.0.1:0"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			c.settings["embedded"] = t.TempDir()
			open := func() *Storage {
				s, err := OpenForTool(ctx, parameters(t, c.settings), slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				require.NoError(t, s.WaitForTool(ctx))
				return s
			}
			before := format.Timestamp(time.Now().UnixNano())
			server := open()
			require.Equal(t, c.isSingle, server.Store().PredatesNode(ctx, before))
			running := server.Store().Now()
			command := open()
			defer command.Close()
			require.Equal(t, c.isSingle, command.Store().PredatesNode(ctx, before))
			require.False(t, server.Store().PredatesNode(ctx, running))
			require.False(t, command.Store().PredatesNode(ctx, running))
			require.NoError(t, server.Close())
			if !c.isSingle {
				return
			}

			server = open()
			defer server.Close()
			server.Single().SetVolatile("another key", []byte("value"))
			require.Eventually(t, func() bool { return command.Store().PredatesNode(ctx, running) }, time.Minute, 10*time.Millisecond)
		})
	}
}
