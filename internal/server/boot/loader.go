package boot

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// Loader opens the storage, and makes it fit to serve.
type Loader struct {
	settings      *config.Settings
	bucket        *layout.Bucket
	starting      *Progress
	blockedStatus func(reason string, err error) http.Handler
	log           *slog.Logger
}

// NewLoader returns a Loader that reports to progress. b is nil if no bucket is configured.
// blockedStatus returns the handler of the local status while an error blocks the startup.
func NewLoader(s *config.Settings, b *layout.Bucket, progress *Progress, blockedStatus func(reason string, err error) http.Handler, log *slog.Logger) *Loader {
	return &Loader{settings: s, bucket: b, starting: progress, blockedStatus: blockedStatus, log: log}
}

// Open opens the storage, which must then be passed to Load. Unreachable nodes are not an error.
func (l *Loader) Open(ctx context.Context) (*backend.Storage, error) {
	if err := l.checkGroups(ctx); err != nil {
		return nil, err
	}
	parameters := l.settings.Storage
	parameters.Progress = l.starting.report
	parameters.Waits = l.starting.waits
	prepare := func(ctx context.Context, storage *backend.Storage) error { return l.prepare(ctx, storage, l.bucket) }
	open := func() (*backend.Storage, error) { return backend.OpenPrepared(ctx, parameters, prepare, l.log) }
	if l.settings.DistributionRoot != "" {
		return l.awaitLock(ctx, open)
	}
	return open()
}

// Load blocks until it is safe to serve from the storage. It converts the images of an earlier
// version, and compares an empty storage with its bucket. Before it changes anything, it calls
// admit, whose error ends the start.
func (l *Loader) Load(ctx context.Context, storage *backend.Storage, admit func(context.Context) error) error {
	if !options.ReadOnly(l.settings.Config) {
		storage.Store().Groups().KeepWriterEntry()
	}
	storage.Wait(ctx)
	if err := admit(ctx); err != nil {
		return err
	}
	if err := l.convert(ready.TolerateStale(ctx, &l.settings.Storage), storage); err != nil {
		return err
	}
	return l.checkOpened(ctx, storage, l.bucket)
}
