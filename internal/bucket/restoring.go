package bucket

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrUnfinished means that a restore into the store was interrupted, so that images are missing.
var ErrUnfinished = errors.New("the restore into this storage has not finished")

func unfinishedRestore(s *state.State) error {
	return fmt.Errorf(`%w; run "restore %s" again to continue it`, ErrUnfinished, s.URL)
}

// ErrNotEmpty means that a restore was refused because its target already holds a registry.
var ErrNotEmpty = errors.New(`the storage already holds a registry; restore into an empty data directory or empty groups, or add images to this registry with "import"`)

// IsNew reports whether a store has no repositories, and has never been connected to a backup.
func IsNew(ctx context.Context, store *images.Store) (bool, error) {
	saved, err := state.Load(ctx, store)
	if err != nil {
		return false, err
	}
	if saved.Value.ID != "" {
		return false, nil
	}
	return store.IsUnused(ctx)
}

// ErrUsed means that a registry is empty, but that its bucket holds a backup.
var ErrUsed = errors.New("this registry is empty, but its bucket holds a backup")

// ErrUnchecked means that a registry is empty, and cannot tell whether its bucket holds a backup.
var ErrUnchecked = errors.New("cannot check whether the bucket holds a backup")

// CheckUnused returns an error if a store must not be served. It fails with ErrUnfinished if a
// restore into the store was interrupted, and with ErrUsed or ErrForeign if the store is empty but
// the bucket holds a backup. If the store is empty and the bucket cannot be listed, it fails with
// s3.ErrUnavailable if a retry may help, and with ErrUnchecked otherwise. The bucket may be nil.
func CheckUnused(ctx context.Context, store *images.Store, b *layout.Bucket) error {
	saved, err := state.Load(ctx, store)
	if err != nil {
		return err
	}
	e := evidence{State: &saved.Value}
	if b != nil {
		e.hasBackup = func() (bool, error) { return holdsBackup(ctx, b) }
	}
	standing, err := classifyStore(ctx, store, e)
	switch {
	case standing == Unfinished:
		return unfinishedRestore(e.State)
	case standing == Empty:
		return ErrUsed
	case err == nil && b != nil && e.ID != "" && e.URL != b.String():
		return checkChangedURL(ctx, store, b, e.State)
	}
	return err
}

// holdsBackup fails with ErrForeign if a backup lies below the prefix, because the URL then
// probably lacks its last component.
func holdsBackup(ctx context.Context, b *layout.Bucket) (bool, error) {
	entries, err := b.Entries(ctx)
	var nested string
	if err == nil && len(entries) == 0 {
		nested, err = b.FindNested(ctx)
	}
	switch {
	case nested != "":
		err = fmt.Errorf("this registry is empty, and %s %w below %q; to recover it, add that to bucket.url; "+
			"to begin a new backup, choose an empty prefix", b, ErrForeign, nested)
	case err != nil && !errors.Is(err, s3.ErrUnavailable):
		err = fmt.Errorf("this registry is empty, and %w: %w", ErrUnchecked, err)
	}
	return len(entries) > 0, err
}

// checkChangedURL fails if a registry without repositories has been switched to a bucket URL that
// holds another registry's backup. This happens when an operator starts a recovery with a mistyped
// prefix, and then corrects it. The backup cannot simply be loaded now: the store has already
// written records of its own, and their newer timestamps would override the records in the backup.
func checkChangedURL(ctx context.Context, store *images.Store, b *layout.Bucket, s *state.State) error {
	names, _, err := store.Repositories(ctx, "", 1)
	if err != nil {
		return ignore(err, kv.ErrCorrupt) // A registry with a damaged catalog is not empty.
	}
	if len(names) > 0 {
		return nil
	}
	_, _, err = identify(ctx, b, s)
	switch {
	case errors.Is(err, ErrForeign):
		return fmt.Errorf("this registry is empty and has used %s, but %s %w; to recover that backup, start again with empty storage", s.URL, b, ErrForeign)
	case errors.Is(err, s3.ErrUnavailable):
		return err
	}
	// Any other error need not prevent the start, because the backup's status shows it.
	return nil
}

// Restoring returns the marker that an unfinished restore has left in the store, or nil if the
// store is new. It fails with ErrNotEmpty for any other store.
func (b *Backup) Restoring(ctx context.Context) (*state.Restore, error) {
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return nil, err
	}
	standing, err := classifyStore(ctx, b.store, evidence{State: &saved.Value, hasBackup: backupIsKnown})
	if err == nil && standing != Empty && standing != Unfinished {
		err = ErrNotEmpty
	}
	return saved.Value.Restore, err
}

// BeginRestore marks the store as incomplete, until FinishRestore or FinishRecovery succeeds. The
// caller must set evicts if the restore may leave blobs in the bucket instead of copying them.
func (b *Backup) BeginRestore(ctx context.Context, mark state.Restore, evicts bool) error {
	// Update the state instead of replacing it. An earlier attempt to restore may have started a
	// branch. The state must keep that branch's name, so that this restore can supersede the
	// branch.
	_, err := state.Update(ctx, b.store, func(s *state.State) error {
		s.URL = b.bucket.String()
		s.Restore = &mark
		s.HistoryUnknown = mark.WithoutConfig
		s.Evicts = s.Evicts || evicts
		return nil
	})
	return err
}

// EraseRestore discards everything that an unfinished restore has written. The callback erase must
// remove every record of the store other than the one named except. That record marks the restore
// as unfinished.
func (b *Backup) EraseRestore(ctx context.Context, erase func(ctx context.Context, except string) error) error {
	if err := b.BeginRestore(ctx, state.Restore{MustErase: true}, false); err != nil {
		return err
	}
	if err := erase(ctx, state.RecordName()); err != nil {
		return err
	}
	_, err := state.Update(ctx, b.store, func(s *state.State) error { s.Evicts = false; return nil })
	return err
}

// FinishRestore marks the store as ready to be served. If claim is set, it also claims the bucket,
// and returns the branches that the claim supersedes. Otherwise, the store becomes a drill: a
// read-only trial restore that never writes to the bucket.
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
			h, err := b.claim(ctx, s, true)
			if err == nil {
				superseded = h.Open()
			}
			return err
		}
		s.ID, err = b.bucket.ID(ctx)
		if errors.Is(err, layout.ErrDamaged) {
			// registry.json is damaged, so continue without the backup's ID. An error would tell
			// the operator to delete that object, but a drill may have only read access to the
			// bucket.
			s.ID, err = "", nil
		}
		return err
	})
	return superseded, err
}
