package backend

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestCommandsWakeASingleServerAndReadItsMemory(t *testing.T) {
	ctx, log := t.Context(), slog.New(slog.DiscardHandler)
	p := parameters(t, map[string]any{"embedded": t.TempDir()})
	open := func() *Storage {
		s, err := OpenForTool(ctx, p, log)
		require.NoError(t, err)
		require.NoError(t, s.WaitForTool(ctx))
		return s
	}
	server := open()
	command := open()
	require.Zero(t, command.Single())

	written := server.Single().Writes.Next()
	server.Single().SetVolatile("key", []byte("value"))
	for _, s := range []*Storage{server, command} {
		for offset, want := range []string{"value", "alue"} {
			value, err := s.groups.Read(ctx, 1, "key", uint64(offset), 0)
			require.NoError(t, err)
			require.Equal(t, want, string(value.Data))
			value.Release()
		}
		_, err := s.groups.Read(ctx, 1, "key", 6, 1)
		require.Error(t, err)
	}
	require.False(t, isClosed(written))
	require.NoError(t, command.Store().Save(ctx, "record", []byte("content")))
	require.True(t, isClosed(written))
	require.NoError(t, command.Close())
	require.NoError(t, server.Close())

	alone := open()
	defer alone.Close()
	_, err := alone.groups.Read(ctx, 1, "key", 0, 0)
	require.True(t, kv.IsNotFound(err), err)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
