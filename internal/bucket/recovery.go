package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ErrOvertaken means that another registry has added to the backup while it was being loaded.
var ErrOvertaken = errors.New("another registry is still writing to the bucket; stop it, or choose another prefix")

// Loaded describes what a recovery has found in the bucket.
type Loaded struct {
	// History and Sweeps were listed before the blobs.
	History *layout.History
	Sweeps  layout.Sweeps
	// Evicted counts the blobs that the load has left in the bucket.
	Evicted evict.Counts
	// Problems lists the parts of the snapshot that the store lacks.
	Problems []images.Problem
}

// FinishRecovery claims the bucket for a store that holds the snapshot of BeginRestore, and then
// lets the store be served. It returns the branches that were open. It fails with ErrOvertaken if a
// snapshot has appeared since Loaded.History.
//
// The first snapshot of the new branch is a copy of the loaded one. Unlike a scan of the store, the
// copy takes no time in which the previous registry could write another snapshot unnoticed.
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
	if superseded, err = b.claim(ctx, s, true); err != nil {
		return nil, err
	}
	h, err := b.bucket.History(ctx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(h.Entries, func(e layout.Entry) bool { return !loaded.History.Has(e.Name) }) {
		return nil, ErrOvertaken
	}
	// The store stays unfinished until the snapshot exists. A claim that took effect only after a
	// restart could supersede a registry that has continued in the meantime.
	name := s.Reserve(b.bucket.NewID(), b.opt.Now(), h)
	if err := saved.Save(ctx); err != nil {
		return nil, err
	}
	snapshot.Lineage = s.Lineage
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
	s.Recovery = &state.Recovery{
		Time: b.opt.Now(), Snapshot: origin, Taken: snapshot.Time,
		Problems: loaded.Problems[:min(len(loaded.Problems), maxProblems)], ProblemCount: len(loaded.Problems),
	}
	return superseded, saved.Save(ctx)
}

// saveFirstSurvey counts the load as a survey, so that pushes can rely on its blobs at once. By the
// rule "announce, then read", that is safe only if no sweep has appeared before the claim.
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
