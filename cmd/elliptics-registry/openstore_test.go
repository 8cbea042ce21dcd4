package main

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// withImageStore opens the image store in a data directory with the given clock, and calls do.
func withImageStore(t *testing.T, dir string, now func() time.Time, trace kv.Tracer, do func(*images.Store)) {
	t.Helper()
	settings, err := config.Default(dir)
	require.NoError(t, err)
	settings.Storage.Sync = "none"
	s, err := backend.OpenForTool(t.Context(), settings.Storage, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	require.NoError(t, s.WaitForTool(t.Context()))
	groups := groups.New(s.Client, groups.OptionsFor(settings.Storage.Driver))
	groups.Trace(trace)
	files, err := store.New(groups, store.Options{Now: now})
	require.NoError(t, err)
	defer func() { require.NoError(t, files.Close()) }()
	store, err := images.New(files, images.Options{Now: now})
	require.NoError(t, err)
	do(store)
}

// fillStorage opens the storage as a registry does, and calls fill before closing it.
func fillStorage(t *testing.T, p config.Parameters, fill func(*pusher)) {
	t.Helper()
	opened, err := backend.Open(t.Context(), p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, opened.Close()) }()
	require.NoError(t, opened.WaitForTool(t.Context()))
	store, err := images.New(opened.Store(), images.Options{})
	require.NoError(t, err)
	fill(&pusher{t, store})
}
