package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

const (
	// restoresPerSync is how many manifests of a repository are restored with one sync, if the
	// store can defer its syncs.
	restoresPerSync = 64
	// maxConcurrentRestores is how many manifests are restored at once in any other store. Each
	// step then waits for the replicas, and concurrent steps share their messages and syncs.
	maxConcurrentRestores = 16
	// pullPrecedence is how long after a pull only one worker begins manifests. All workers
	// together can occupy every core, which would delay the next pulls.
	pullPrecedence = 100 * time.Millisecond
)

// restoreRepository restores everything that the last removal of the repository deleted.
func (u *undeletion) restoreRepository(ctx context.Context) error {
	if u.removal == nil {
		return fmt.Errorf("%s: %w: the repository was not removed, or was removed too long ago; specify a tag or digest", u.request.Repository, ErrNotDeleted)
	}
	list, err := u.records.List(ctx, u.removal.ManifestsList(u.request.Repository))
	if err != nil {
		return err
	}
	var manifests []digest.Digest
	for e := range list.ByAge() {
		if d, err := db.UnpackDigest(e.Name); err == nil { // Skip an entry that only a newer release can decode.
			manifests = append(manifests, d)
		}
	}
	if !u.request.DryRun {
		// A request waits only briefly for all of its intents, so the later ones need this cover.
		defer endIntent(ctx, u.beginIntent(ctx, Change{Repository: u.request.Repository, By: u.request.By}))
	}
	workers, batchSize := 1, restoresPerSync
	if u.records.Groups().Syncer() == nil && !u.request.DryRun {
		workers, batchSize = maxConcurrentRestores, max(1, len(manifests))
	}
	var late []error
	for batch := range slices.Chunk(manifests, batchSize) {
		lost, err := store.ShareSync(ctx, u.records, func(ctx context.Context) ([]error, error) { return u.restoreAll(ctx, batch, workers) })
		if err != nil {
			return err
		}
		late = append(late, lost...)
	}
	// The order in which the workers have finished would differ from run to run.
	slices.Sort(u.result.Manifests)
	slices.Sort(u.result.Tags)
	slices.Sort(u.result.Blocked)
	switch {
	case len(late) > 0:
		return fmt.Errorf("%d manifests of %s cannot be restored; the first is %w", len(late), u.request.Repository, late[0])
	case len(u.result.Manifests)+len(u.result.Tags) > 0:
		return nil
	case u.refusal != nil:
		return u.refusal
	default:
		return fmt.Errorf("%s: %w: all of its images still exist", u.request.Repository, ErrNotDeleted)
	}
}

// restoreAll restores manifests with the given number of workers, and returns the error of each one
// for which it is too late. After any other error, the workers finish only what they have begun.
func (u *undeletion) restoreAll(ctx context.Context, manifests []digest.Digest, workers int) (late []error, err error) {
	late = make([]error, len(manifests))
	var taken atomic.Int64
	ended := make(chan struct{})
	end := sync.OnceFunc(func() { close(ended) })
	work := func(yieldsToPulls bool) error {
		defer end()
		worker := *u
		for worker.awaitTurn(ended, yieldsToPulls) {
			i := int(taken.Add(1)) - 1
			if i >= len(manifests) {
				break
			}
			switch err := worker.restoreRemoved(ctx, manifests[i]); {
			case errors.Is(err, ErrTooLate):
				late[i] = err
			case errors.Is(err, ErrBlocked):
				u.reportBlocked(manifests[i], err)
			case err != nil:
				return err
			}
		}
		return nil
	}
	steps := make([]func() error, min(workers, len(manifests)))
	for i := range steps {
		steps[i] = func() error { return work(i > 0) }
	}
	err = db.Concurrently(steps...)
	return slices.DeleteFunc(late, func(err error) bool { return err == nil }), err
}

// awaitTurn waits until the worker may begin a manifest. It returns false once ended is closed.
func (u *undeletion) awaitTurn(ended <-chan struct{}, yieldsToPulls bool) bool {
	for yieldsToPulls && u.pulls.hasPullWithin(pullPrecedence) {
		select {
		case <-ended:
			return false
		case <-time.After(pullPrecedence):
		}
	}
	select {
	case <-ended:
		return false
	default:
		return true
	}
}

// restoreRemoved restores a manifest of the removal with its tags. It waits for the other workers
// that restore a part of the same image.
func (u *undeletion) restoreRemoved(ctx context.Context, d digest.Digest) error {
	for {
		attempt, release := store.AsWorker(ctx)
		err := u.restoreManifest(attempt, d)
		if err == nil && !u.hasRestored(d) {
			err = u.restoreRemainingTags(attempt, d)
		}
		release()
		busy, isBusy := errors.AsType[*busyError](err)
		if !isBusy {
			return err
		}
		select {
		case <-busy.ended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// restoreRemainingTags restores the tags that the removal has deleted with a manifest that exists
// again, whether an undelete or a push has brought it back.
func (u *undeletion) restoreRemainingTags(ctx context.Context, d digest.Digest) error {
	repository := u.request.Repository
	rec, err := u.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) {
		return nil
	}
	names, err := u.db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return err
	}
	tags, err := u.ReadTags(ctx, repository, names)
	if err != nil {
		return err
	}
	remaining := slices.DeleteFunc(tags, func(t *db.Tag) bool {
		return !wentWith(t, d) || !u.removal.Includes(t.Record)
	})
	return u.restoreManifest(ctx, d, remaining...)
}
