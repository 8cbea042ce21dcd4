package boot

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// ImportFunc adds images to a registry before it serves. Once it has called progress, requests get
// a 503 with that text.
type ImportFunc func(ctx context.Context, storage *backend.Storage, store *images.Store, progress func(text string)) error

// Import calls f, unless it is nil, with a temporary store that sends no notifications.
func (l *Loader) Import(ctx context.Context, storage *backend.Storage, f ImportFunc) (err error) {
	if f == nil {
		return nil
	}
	opt, err := options.Images(l.settings, l.log)
	if err != nil {
		return err
	}
	records, closeStore, err := storage.NewStore()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore()) }()
	store, err := images.New(records, opt)
	if err != nil {
		return err
	}
	defer store.WatchTeamRules()()
	return f(ctx, storage, store, l.starting.sayNow)
}
