package server

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Extension is work that a command adds to a server. Each field may be nil.
type Extension struct {
	Import boot.ImportFunc
	// Run runs while the server serves, and must return when its context ends.
	Run func(context.Context, *backend.Storage, *images.Store)
	// Problems returns an additional check for the status.
	Problems func(*images.Store) problem.Source
	// Tracer sees each call to the storage, unless OpenTelemetry tracing is enabled.
	Tracer kv.Tracer
}

func (e Extension) problemSources(store *images.Store) []problem.Source {
	if e.Problems == nil {
		return nil
	}
	return []problem.Source{e.Problems(store)}
}

func (e Extension) start(ctx context.Context, storage *backend.Storage, store *images.Store) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if e.Run != nil {
		running.Go(func() { e.Run(ctx, storage, store) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}
