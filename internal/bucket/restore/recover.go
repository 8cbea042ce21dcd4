package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Recover is the automatic restore that an empty registry runs when it starts. It differs from Run
// in three ways:
//
//   - It never continues an earlier attempt. It erases that attempt's data, and loads the newest
//     snapshot.
//   - It fails if any data is lost. The only exception is an image whose upload to the bucket never
//     finished, which is normal after a crash of the previous registry.
//   - If Options.Claim is set, it leaves the blobs in the bucket, and the registry fetches them
//     once it is running. Recover then claims the bucket before it returns.
//
// After bucket.ErrOvertaken or s3.ErrUnavailable, the caller can try again. It must open a new
// images.Store first, because the old one may have cached data from the failed attempt. After any
// other error, an operator must intervene.
func (r *Restore) Recover(ctx context.Context) (_ *Report, err error) {
	ctx = s3.WithBackoff(ctx)
	begun, err := r.begin(ctx)
	if err != nil {
		return nil, err
	}
	if r.opt.Claim && r.opt.AskOwner > 0 {
		err := r.backup.AskOwner(ctx, r.opt.AskOwner, func() { r.asking.Store(true) })
		r.asking.Store(false)
		if err != nil {
			return nil, err
		}
	}
	// Read the condemned keys before Open lists the objects. A sweep first deletes an object, and
	// then removes its key from the condemned keys. If the listing came first, a sweep could do
	// both between the two reads. The deleted object would then appear to exist and not to be
	// condemned.
	sweeps, condemned, err := r.bucket.Condemned(ctx)
	if err != nil {
		return nil, err
	}
	source, err := Open(ctx, r.bucket, SourceOptions{TempDir: r.opt.TempDir})
	if errors.Is(err, ErrChoice) || isUnreadable(err) {
		return nil, r.needsOperator(err)
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	if err := r.checkIntact(ctx, source); err != nil {
		return nil, err
	}
	if begun != nil {
		if err := r.backup.EraseRestore(ctx, r.opt.Erase); err != nil {
			return nil, err
		}
	}
	// Check the free space only after an earlier attempt's data has been erased, because that data
	// may have filled most of the disk.
	if err := r.checkRoom(source); err != nil {
		return nil, err
	}
	leave := r.leaveLarge(source)
	if r.opt.Claim {
		leave = source.leaveAll(condemned)
	}
	report, err := r.load(ctx, source, state.Restore{Snapshot: source.Snapshot, MustErase: true}, leave)
	if err == nil {
		err = r.checkLoaded(source, report)
	}
	switch {
	case err != nil:
	case r.opt.Claim:
		report.Superseded, err = r.claim(ctx, source, sweeps)
	default:
		_, err = r.backup.FinishRestore(ctx, false)
	}
	return r.complete(ctx, report, err)
}

// needsOperator wraps an error with the advice to run "restore --claim" by hand. That command
// restores what it can, lists what is lost, and writes a new, intact snapshot. The next automatic
// recovery can then load that snapshot.
func (r *Restore) needsOperator(cause error) error {
	return fmt.Errorf(`the registry cannot recover by itself: %w; run "restore %s --claim --tokens" on this or any empty data directory, and start again`, cause, r.bucket)
}

// leaveAll returns a selector that leaves blobs of any size in the bucket, as evicted blobs. A blob
// must still be copied to the disk if its object has the wrong size, or if the object's key is in
// condemned, so that a sweep may delete it.
func (s *Source) leaveAll(condemned map[string]bool) selector {
	return func(d digest.Digest, size int64) *format.Evicted {
		e := s.evicted(d, size, 0)
		if e == nil || condemned[layout.BlobKey(d, e.Object)] {
			return nil
		}
		return e
	}
}

// checkIntact fails if the bucket has lost anything that the snapshot needs.
func (r *Restore) checkIntact(ctx context.Context, source *Source) error {
	if errors.Is(source.unreadable, layout.ErrExpired) {
		// The snapshot was deleted after it had been listed. Only a running registry deletes
		// snapshots, so the previous registry must still be running.
		return bucket.ErrOvertaken
	}
	if source.unreadable != nil {
		return r.needsOperator(source.unreadable)
	}
	if len(source.absent) == 0 {
		return nil
	}
	snapshot, err := r.bucket.ReadSnapshot(ctx, source.Snapshot)
	if err != nil {
		return err
	}
	if snapshot.Complete.IsZero() {
		return nil
	}
	// Some blobs are missing from the bucket. Either their uploads never finished, which is
	// acceptable, or the bucket has lost them. To tell which, read the last complete snapshot. All
	// of its blobs were uploaded, so if one of them is missing, it was lost.
	var lost atomic.Value
	_, err = r.bucket.EachLine(ctx, []layout.Entry{{Name: snapshot.Complete}}, map[string]bool{}, func(_ string, l *layout.Line) {
		if l.Manifest == nil {
			return
		}
		for _, d := range l.Manifest.Blobs {
			if source.absent[d] {
				lost.Store(d)
			}
		}
	})
	if d := lost.Load(); d != nil {
		return r.needsOperator(fmt.Errorf("the bucket has lost the blob %s", d))
	}
	if isUnreadable(err) {
		return r.needsOperator(err)
	}
	return err
}

// checkLoaded fails if any manifest, tag, or other data in the snapshot could not be loaded. It
// ignores the problems in source.Skipped, which were known before the load began.
func (r *Restore) checkLoaded(source *Source, report *Report) error {
	refused := report.ProblemCount - len(source.Skipped)
	if refused <= 0 {
		return nil
	}
	cause := fmt.Errorf("%d items of the snapshot cannot be loaded", refused)
	for _, p := range report.Problems {
		if !slices.Contains(source.Skipped, p) {
			return r.needsOperator(fmt.Errorf("%w, such as %s", cause, p))
		}
	}
	return r.needsOperator(cause)
}

// claim makes the recovered registry the owner of the bucket, and returns the branches that it
// supersedes. It fails with bucket.ErrOvertaken if another registry has written to the bucket
// during the load, by adding a snapshot or by uploading a blob that was missing.
func (r *Restore) claim(ctx context.Context, source *Source, sweeps layout.Sweeps) (superseded []string, err error) {
	// If a missing blob has appeared during the load, the previous registry is still running.
	// Looking for new snapshots would not reveal this, because a registry writes a snapshot first,
	// and uploads its blobs afterwards.
	absent := slices.Sorted(maps.Keys(source.absent))
	err = r.bucket.Each(ctx, len(absent), func(ctx context.Context, i int) error {
		objects, err := r.bucket.ObjectsOf(ctx, absent[i])
		if len(objects) > 0 {
			return bucket.ErrOvertaken
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return r.backup.FinishRecovery(ctx, bucket.Loaded{History: source.history, Sweeps: sweeps, Evicted: r.countBlobs(source), Problems: source.Skipped})
}

// countBlobs estimates, from the listing of the bucket, how many blobs the load has left in the
// bucket, and how many of them will be copied back to the disk.
func (r *Restore) countBlobs(source *Source) (n evict.Counts) {
	n.Bytes = source.Bytes
	for _, objects := range source.objects {
		if !objects[0].counted {
			continue
		}
		n.Blobs++
		if r.opt.CopyUpTo == 0 || objects[0].size <= r.opt.CopyUpTo {
			n.Returning++
		}
	}
	return n
}
