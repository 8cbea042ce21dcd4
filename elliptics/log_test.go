package elliptics_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

func TestRequestLog(t *testing.T) {
	t.Parallel()
	type line struct {
		Op, Key, Remote, Status string
		Group                   uint32
		Duration                time.Duration
	}
	nodes := ellipticstest.Start(t, 1)
	logAt := func(level slog.Level) (lines []line, key elliptics.Key) {
		var log bytes.Buffer
		client := connect(t, nodes.Remotes(), func(c *elliptics.Config) {
			c.Logger = slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: level}))
		})
		s := client.NewSession(1)
		key = s.Key(level.String())
		_, err := s.Read(t.Context(), key, 0, 0)
		require.ErrorIs(t, err, elliptics.ErrNotFound)
		_, err = s.WriteData(t.Context(), key, []byte("secret"))
		require.NoError(t, err)
		s.WithBackend(client.Backends(1)[0]).Batch(t.Context(), []elliptics.Op{{Key: key}})
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		_, err = s.WriteData(canceled, key, []byte("secret"))
		require.ErrorIs(t, err, context.Canceled)
		_, err = s.WithGroups(7).WriteData(t.Context(), key, []byte("secret"))
		require.ErrorIs(t, err, elliptics.ErrNoRoute)

		require.NoError(t, client.Close())
		require.NotContains(t, log.String(), "secret")
		for text := range bytes.Lines(log.Bytes()) {
			var l line
			require.NoError(t, json.Unmarshal(text, &l))
			if l.Op != "" {
				lines = append(lines, l)
			}
		}
		return lines, key
	}

	lines, key := logAt(elliptics.LevelRequests)
	require.Len(t, lines, 5)
	for i, want := range []line{
		{Op: "read", Status: elliptics.ErrNotFound.Error()},
		{Op: "write", Status: "ok"},
		{Op: "read", Status: "ok"},
		{Op: "write", Status: context.Canceled.Error()},
	} {
		want.Key, want.Group, want.Remote, want.Duration = key.Short(), 1, nodes.Remote(0), lines[i].Duration
		require.Equal(t, want, lines[i])
	}
	require.Positive(t, lines[1].Duration)

	lines, _ = logAt(elliptics.LevelFailures)
	require.Len(t, lines, 1)
	require.Equal(t, uint32(7), lines[0].Group)
	require.Contains(t, lines[0].Status, elliptics.ErrNoRoute.Error())

	lines, _ = logAt(elliptics.LevelConnections)
	require.Empty(t, lines)
}
