package bucket

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// ErrUnfinished means that a restore into the store was interrupted, so that images are missing.
var ErrUnfinished = errors.New("the restore into this data directory has not finished")

func unfinishedRestore(s *state.State) error {
	return fmt.Errorf(`%w; run "restore %s" again to continue it`, ErrUnfinished, s.URL)
}

// ErrNotEmpty means that a restore was asked to fill a store that is in use.
var ErrNotEmpty = errors.New(`the data directory already holds a registry; restore into an empty directory, or add images to this registry with "import"`)

// IsNew reports whether a store has neither repositories nor a backup.
func IsNew(ctx context.Context, store *images.Store) (bool, error) {
	saved, err := state.Load(ctx, store)
	if err != nil || saved.Value.ID != "" {
		return false, err
	}
	repositories, err := store.DB().Records().List(ctx, db.CatalogList)
	return repositories.Empty(), err
}

// Restoring returns the snapshot of an unfinished restore, or the zero Name for a new store. It
// fails with ErrNotEmpty for any other store.
func (b *Backup) Restoring(ctx context.Context) (layout.Name, error) {
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return layout.Name{}, err
	}
	if saved.Value.Restore != nil {
		return saved.Value.Restore.Snapshot, nil
	}
	isNew, err := IsNew(ctx, b.store)
	if err == nil && !isNew {
		err = ErrNotEmpty
	}
	return layout.Name{}, err
}

// BeginRestore marks the store as incomplete, until FinishRestore is called. With evicts, the
// restore may add evicted blobs.
func (b *Backup) BeginRestore(ctx context.Context, snapshot layout.Name, evicts bool) error {
	_, err := state.Update(ctx, b.store, func(s *state.State) error {
		*s = state.State{URL: b.bucket.String(), Restore: &state.Restore{Snapshot: snapshot}, Evicts: s.Evicts || evicts}
		return nil
	})
	return err
}

// FinishRestore lets the store be served. With claim, it also does the work of Claim, and returns
// the branches that were open. Otherwise, the store is a read-only drill.
func (b *Backup) FinishRestore(ctx context.Context, claim bool) (superseded []string, err error) {
	if err := evict.Recount(ctx, b.store); err != nil {
		return nil, err
	}
	_, err = state.Update(ctx, b.store, func(s *state.State) (err error) {
		if s.Restore != nil {
			s.Origin = s.Restore.Snapshot
		}
		s.Restore, s.Drill = nil, true
		if claim {
			superseded, err = b.claim(ctx, s, true)
		} else if s.ID, err = b.bucket.ID(ctx); errors.Is(err, layout.ErrDamaged) {
			s.ID, err = "", nil // A drill may lack the permission to delete the damaged object.
		}
		return err
	})
	return superseded, err
}
