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
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Recover is the restore that a starting registry runs without an operator. It differs from Run in
// three ways:
//
//   - It always loads the newest snapshot, and first erases anything that an earlier attempt has
//     loaded.
//   - It fails if any data is lost, except for images whose upload to the bucket had not finished,
//     which a crash can cause.
//   - With Options.Claim, it leaves the blobs in the bucket, from which the running registry
//     fetches them. The registry already owns the bucket when Recover returns.
//
// If it fails with bucket.ErrOvertaken or s3.ErrUnavailable, another attempt can succeed. That
// attempt needs a store without caches. Other errors need an operator.
func (r *Restore) Recover(ctx context.Context) (_ *Report, err error) {
	begun, err := r.backup.Restoring(ctx)
	if err != nil {
		return nil, err
	}
	// Read the keys that are marked for deletion before listing the objects. A key is unmarked only
	// after its object was deleted, so in this order no marked object can appear to be safe.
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
	// Check the free space only after the erasure, because the earlier load may have filled most of
	// the disk.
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

// needsOperator wraps an error with the advice to run the "restore" command. That command lists
// what is lost, and with --claim it writes an intact snapshot, from which the next automatic
// recovery can start.
func (r *Restore) needsOperator(cause error) error {
	return fmt.Errorf(`the registry cannot recover by itself: %w; run "restore %s --claim --tokens" on this or any empty data directory, and start again`, cause, r.bucket)
}

// leaveAll returns a selector that leaves every blob in the bucket, unless a sweep may be deleting
// its object.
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
		return bucket.ErrOvertaken // The snapshot has expired, so the previous registry is still running.
	}
	if source.unreadable != nil {
		return r.needsOperator(source.unreadable)
	}
	if len(source.absent) == 0 {
		return nil
	}
	snapshot, err := r.bucket.ReadSnapshot(ctx, source.Snapshot)
	if err != nil || snapshot.Complete.IsZero() {
		return err
	}
	// Some blobs are missing. That is acceptable if they were never uploaded. If the last complete
	// snapshot needs one of them, however, the blob was uploaded and has been lost since.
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

// checkLoaded fails if the store has refused an image that the source offers.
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

// claim makes the loaded store the owner of the bucket. It fails with bucket.ErrOvertaken if the
// bucket has received missing blobs or new snapshots since the load began.
func (r *Restore) claim(ctx context.Context, source *Source, sweeps layout.Sweeps) (superseded []string, err error) {
	// Blobs are uploaded after their snapshot is written, so the previous registry may have
	// uploaded the missing blobs during the load.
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
