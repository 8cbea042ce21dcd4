package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// withImageStore opens the image store in a data directory with the given clock, and calls do.
func withImageStore(t *testing.T, dir string, now func() time.Time, trace kv.Tracer, do func(*images.Store)) {
	t.Helper()
	settings := servertest.Default(t, dir)
	settings.Storage.Sync = "none"
	s, closeStorage := servertest.OpenStorage(t, settings.Storage)
	defer closeStorage()
	groups := groups.New(s.Client, groups.OptionsFor(settings.Storage.Driver))
	groups.Trace(trace)
	files, err := store.New(groups, store.Options{Now: now})
	require.NoError(t, err)
	defer func() { require.NoError(t, files.Close()) }()
	store, err := images.New(files, images.Options{Now: now})
	require.NoError(t, err)
	do(store)
}

// fillStorage opens the storage, and calls fill before closing it.
func fillStorage(t *testing.T, p config.Parameters, fill func(*pusher)) {
	t.Helper()
	opened, closeStorage := servertest.OpenStorage(t, p)
	defer closeStorage()
	fill(&pusher{t, servertest.Images(t, opened)})
}
