package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ErrOvertaken means that another registry wrote to the backup while this registry was loading it.
var ErrOvertaken = errors.New("another registry is still writing to the bucket; stop it, or choose another prefix")

// Loaded describes what a recovery has found in the bucket.
type Loaded struct {
	// History and Sweeps are the listings of the snapshots and the sweeps. Both were taken before
	// the blobs were listed.
	History *layout.History
	Sweeps  layout.Sweeps
	// Evicted counts the blobs that the load has left in the bucket.
	Evicted evict.Counts
	// Problems lists the snapshot's images and tags that could not be loaded, and any unreadable
	// objects.
	Problems []images.Problem
}

// FinishRecovery ends an automatic recovery: it makes this registry the owner of the bucket, and
// then marks the store as ready to be served. The store must hold the snapshot that was passed to
// BeginRestore. FinishRecovery returns the branches that this registry's new branch supersedes. It
// fails with ErrOvertaken if another registry has written a snapshot since Loaded.History was
// listed.
//
// The first snapshot of the new branch is a copy of the loaded snapshot. Building it from a scan of
// the store would take time, during which the previous registry could write another snapshot
// unnoticed.
func (b *Backup) FinishRecovery(ctx context.Context, loaded Loaded) (superseded []string, err error) {
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return nil, err
	}
	s := &saved.Value
	origin := s.Restore.Snapshot
	snapshot, err := b.bucket.ReadSnapshot(ctx, origin)
	if errors.Is(err, layout.ErrExpired) {
		return nil, ErrOvertaken
	}
	if err != nil {
		return nil, err
	}
	s.Origin = origin
	recovery, err := b.describeRecovery(ctx, origin, snapshot, loaded.Problems)
	if err != nil {
		return nil, err
	}
	before, err := b.claim(ctx, s, true)
	if err != nil {
		return nil, err
	}
	h, err := b.bucket.History(ctx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(h.Entries, func(e layout.Entry) bool { return !loaded.History.Has(e.Name) }) {
		return nil, ErrOvertaken
	}
	// The claim takes effect with the new branch's first snapshot, so write that snapshot before
	// marking the restore as finished. Otherwise, a crash in between would delay the claim until
	// after a restart. The previous registry could write more snapshots in the meantime, and the
	// late claim would supersede them although they were never loaded.
	name := s.Reserve(b.bucket.NewID(), b.opt.Now(), h)
	if err := saved.Save(ctx); err != nil {
		return nil, err
	}
	snapshot.Lineage = s.Lineage
	snapshot.Attended = true
	noteRecovery(snapshot, recovery)
	if len(loaded.Problems) == 0 {
		snapshot.Complete = origin
	}
	if err := b.bucket.WriteSnapshot(ctx, name, snapshot); err != nil {
		return nil, fmt.Errorf("cannot claim the bucket: %w", err)
	}
	if err := b.saveFirstSurvey(ctx, s.Branch, loaded); err != nil {
		return nil, err
	}
	s.Restore = nil
	s.Recovery = recovery
	return before.Open(), saved.Save(ctx)
}

// describeRecovery returns the record of a recovery from a snapshot. To the problems of the load,
// it adds those of the previous recovery that no push has resolved.
func (b *Backup) describeRecovery(ctx context.Context, name layout.Name, snapshot *layout.Snapshot, problems []images.Problem) (*state.Recovery, error) {
	unclean, err := b.lacksStop(ctx, name, snapshot)
	if err != nil {
		return nil, err
	}
	earlier, err := filter(snapshot.Unrecovered, func(p images.Problem) (bool, error) {
		isRepeated := slices.ContainsFunc(problems, func(q images.Problem) bool { return p.Compare(q) == 0 })
		if isRepeated || p.Repository == "" {
			return false, nil
		}
		pushed, err := IsPushedAgain(ctx, b.store, p, snapshot.Recovered)
		return !pushed, err
	})
	if err != nil {
		return nil, err
	}
	problems = slices.Concat(problems, earlier)
	return &state.Recovery{
		Time: b.store.Now(), Snapshot: name, Taken: snapshot.Time, Unclean: unclean,
		Problems: problems[:min(len(problems), maxProblems)], ProblemCount: len(problems),
	}, nil
}

// noteRecovery copies the problems of the recovery r, which may be nil, into a new snapshot.
func noteRecovery(snapshot *layout.Snapshot, r *state.Recovery) {
	snapshot.Unrecovered = nil
	snapshot.Recovered = time.Time{}
	if r != nil && len(r.Problems) > 0 {
		snapshot.Unrecovered = r.Problems
		snapshot.Recovered = r.Time
	}
}

// IsPushedAgain reports whether a client has pushed the tag or image that p names since a recovery
// at the given time failed to restore it.
func IsPushedAgain(ctx context.Context, store *images.Store, p images.Problem, recovered time.Time) (bool, error) {
	switch {
	case images.CheckRepository(p.Repository) != nil:
	case images.CheckTag(p.Tag) == nil:
		tag, err := store.Tag(ctx, p.Repository, p.Tag)
		return err == nil && tag.Set.After(recovered), ignore(err, images.ErrTagUnknown)
	case images.CheckDigest(p.Digest) == nil:
		_, err := store.Manifest(ctx, p.Repository, p.Digest)
		return err == nil, ignore(err, images.ErrManifestUnknown)
	}
	return false, nil
}

// saveFirstSurvey records that every evicted blob has an object in the bucket, which the recovery
// has just checked. Pushes can then reuse these blobs at once, without waiting for the evictor to
// make the same check in its first survey.
//
// If a sweep has begun during the recovery, it may be deleting some of the objects. saveFirstSurvey
// then passes an empty branch, which records only the number and the size of the evicted blobs.
func (b *Backup) saveFirstSurvey(ctx context.Context, branch string, loaded Loaded) error {
	sweeps, err := b.bucket.Sweeps(ctx)
	if err != nil {
		return err
	}
	if !slices.Equal(sweeps, loaded.Sweeps) {
		branch = ""
	}
	return evict.SaveSurvey(ctx, b.store, branch, loaded.Evicted)
}
