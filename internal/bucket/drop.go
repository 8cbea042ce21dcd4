package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
)

// Drop selects snapshots of a superseded branch for deletion.
type Drop struct {
	Branch string
	// AfterFork limits the deletion to the snapshots that were written to Branch after this
	// registry had split off from it. The earlier snapshots, which are also part of this registry's
	// history, are kept.
	AfterFork bool
	DryRun    bool
}

// Dropped is the result of a Drop.
type Dropped struct {
	Snapshots []layout.Name `json:"snapshots"`
	// Inherited counts the dropped snapshots that were also part of this registry's own history.
	Inherited int `json:"inherited"`
	// Blobs counts the blobs that the dropped snapshots refer to, but that this registry does not
	// have. A later cleanup may delete these blobs from the bucket. If the registry that wrote the
	// branch has evicted one of them, that registry loses its only copy.
	Blobs int `json:"blobs"`
}

// Drop deletes the selected snapshots. The next cleanup of the bucket deletes the objects that no
// other snapshot needs.
func (b *Backup) Drop(ctx context.Context, request Drop) (done Dropped, err error) {
	done.Snapshots = []layout.Name{}
	s, h, err := b.ownHistory(ctx)
	switch {
	case err != nil:
		return done, err
	case len(h.Of(request.Branch)) == 0:
		return done, fmt.Errorf(`%s has no branch %q; "bucket snapshots" lists the branches`, b.bucket, request.Branch)
	case request.Branch == s.Branch:
		return done, fmt.Errorf("%s is this registry's own branch; only a superseded branch can be dropped", request.Branch)
	case !h.Has(s.Complete):
		return done, errors.New(`this registry's own branch has no complete snapshot yet; run "bucket sync" first`)
	}
	abandoned := h.Abandoned(s.Branch)
	isInherited := func(e layout.Entry) bool { return !slices.Contains(abandoned, e) }
	selected := h.Of(request.Branch)
	if request.AfterFork {
		selected = slices.DeleteFunc(selected, isInherited)
	}
	done.Blobs, err = b.countUnknownBlobs(ctx, selected)
	if err != nil {
		return done, err
	}
	for _, e := range selected {
		if !request.DryRun {
			if err := b.bucket.Delete(ctx, e.Key()); err != nil {
				return done, err
			}
		}
		done.Snapshots = append(done.Snapshots, e.Name)
		if isInherited(e) {
			done.Inherited++
		}
	}
	return done, nil
}

// countUnknownBlobs counts the blobs that the given snapshots refer to, but that the registry does
// not have. A damaged snapshot is skipped instead of causing an error, because the damage may be
// the very reason why an operator wants to delete the snapshot.
func (b *Backup) countUnknownBlobs(ctx context.Context, snapshots []layout.Entry) (count int, err error) {
	var mu sync.Mutex
	named := make(map[digest.Digest]bool)
	read := make(map[string]bool)
	for one := range slices.Chunk(snapshots, 1) {
		_, err := b.bucket.EachLine(ctx, one, read, func(_ string, l *layout.Line) {
			if l.Manifest == nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for _, d := range l.Manifest.Blobs {
				named[d] = true
			}
		})
		if err != nil && !errors.Is(err, layout.ErrDamaged) {
			return 0, err
		}
	}
	for d := range named {
		known, err := b.store.KnowsBlob(ctx, d)
		if err != nil {
			return 0, err
		}
		if !known {
			count++
		}
	}
	return count, nil
}

// ErrShared means that another copy of the registry uses the bucket, and may need any object in it.
var ErrShared = errors.New(`another copy of this registry also writes to the bucket, and may keep layers only there; ` +
	`run "bucket claim" on the registry that is to be kept`)

// CheckDeletion returns an error unless this registry may delete from the bucket. For example, it
// returns ErrShared if another copy of the registry also writes to the bucket.
func (b *Backup) CheckDeletion(ctx context.Context) error {
	_, _, err := b.ownHistory(ctx)
	return err
}

// ownHistory returns the backup's stored state and a listing of all snapshots. It fails if this
// registry may not delete from the bucket, for example because another registry also uses it.
func (b *Backup) ownHistory(ctx context.Context) (*state.State, *layout.History, error) {
	saved, err := state.Load(ctx, b.store)
	if err == nil {
		err = checkWriter(&saved.Value)
	}
	if err == nil {
		_, _, err = identify(ctx, b.bucket, &saved.Value)
	}
	if err != nil {
		return nil, nil, err
	}
	saved, h, err := b.listAndLoad(ctx)
	if err != nil {
		return nil, nil, err
	}
	s := &saved.Value
	isOther := func(branch string) bool { return branch != s.Branch }
	switch {
	case s.Successor(h) != "":
		return nil, nil, errSuperseded
	case s.IsShared(h), slices.ContainsFunc(h.Open(), isOther):
		return nil, nil, ErrShared
	}
	return s, h, nil
}
