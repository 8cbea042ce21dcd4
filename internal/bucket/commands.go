package bucket

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ErrStopped means that no process is backing up the registry.
var ErrStopped = errors.New("no process is backing up this registry")

// Sync asks the process that runs the backup to compare the whole registry with a new listing of
// the bucket. It returns when every write that was acknowledged before the call can be restored,
// except for the data listed in Status.Problems. It fails as soon as the backup fails, and returns
// ErrStopped if no process runs the backup. It calls progress several times a second.
func Sync(ctx context.Context, store *images.Store, progress func(Status)) (Status, error) {
	request, err := state.RequestSync(ctx, store)
	if err != nil {
		return Status{}, err
	}
	for running := time.Now(); ; {
		s, err := ReadStatus(ctx, store)
		if err != nil {
			return s, err
		}
		// A registry that is Behind uploads nothing, but its round compares it with the bucket.
		isComparing := s.Standing == Behind && s.sync.attempted < request
		if done, err := s.answers(s.sync, request); done && !isComparing {
			return s, err
		}
		if s.Running {
			running = time.Now()
		} else if time.Since(running) > 2*renewInterval {
			// No process has run the backup for two lease renewal intervals. Any running process
			// would have acquired the lease by now.
			return s, ErrStopped
		}
		progress(s)
		if err := sleep.For(ctx, pollInterval); err != nil {
			return s, err
		}
	}
}

// answers reports whether a request has finished, and returns its error if it has failed. p must be
// s.sync for a sync request, and s.stop for a request for a final backup.
func (s Status) answers(p progress, request uint64) (done bool, err error) {
	switch {
	case s.ReadOnly != "":
		return true, errors.New(s.ReadOnly)
	case p.attempted < request:
		return false, nil
	case p.served >= request:
		return true, nil
	case s.Error != "":
		return true, errors.New(s.Error)
	}
	return false, nil
}

// Claim makes this registry the owner of the bucket. It starts a new branch of snapshots that
// supersedes all other branches, and returns the branches that were open until then. The claim
// takes effect when the next snapshot is written, which Sync can force. Other registries that use
// the bucket then become read-only, and Status.Differences lists what only their branches have.
// Unless takeOver is set, Claim fails with ErrForeign if the bucket holds the backup of an
// unrelated registry.
func (b *Backup) Claim(ctx context.Context, takeOver bool) (superseded []string, err error) {
	_, err = state.Update(ctx, b.store, func(s *state.State) error {
		if s.Restore != nil {
			return unfinishedRestore(s)
		}
		h, err := b.claim(ctx, s, takeOver)
		if err != nil {
			return err
		}
		superseded = h.Open()
		rivals := s.Rivals(h)
		s.LeftBehind = nil
		for _, rival := range rivals {
			s.LeftBehind = append(s.LeftBehind, rival.Branch)
		}
		return nil
	})
	return superseded, err
}

// leftBehindBy returns the branches whose changes a restore of origin must keep reporting. If two
// registries wrote to the bucket, the restore has taken nothing from the one that was not chosen.
func leftBehindBy(origin layout.Name, h *layout.History) []string {
	branches := h.LeftBehind(origin.Branch)
	open := h.Open()
	for _, branch := range open {
		if len(open) > 1 && branch != origin.Branch {
			branches = append(branches, branch)
		}
	}
	return branches
}

// claim starts a branch that supersedes all others, and returns the listing that it has used.
func (b *Backup) claim(ctx context.Context, s *state.State, takeOver bool) (*layout.History, error) {
	if isRecovery := s.Restore != nil || s.Drill; isRecovery {
		if err := CheckSetup(ctx, b.bucket, b.opt.Setup); err != nil {
			return nil, err
		}
	}
	id, written, err := identify(ctx, b.bucket, s)
	if takeOver && (errors.Is(err, ErrForeign) || errors.Is(err, ErrEvictedMissing)) {
		if err = nil; !written {
			err = b.bucket.SetID(ctx, id)
		}
	}
	if err != nil {
		return nil, err
	}
	h, err := b.bucket.History(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.inheritMarker(ctx, h, s.Origin); err != nil {
		return nil, err
	}
	// Supersede the registry's previous branch explicitly. Its first snapshot may still be in
	// flight, in which case the listing does not show that branch yet.
	s.Supersedes = h.ToSupersede(append(s.Supersedes, s.Branch)...)
	s.URL = b.bucket.String()
	s.ID = id
	s.Drill = false
	if !s.Origin.IsZero() {
		s.LeftBehind = leftBehindBy(s.Origin, h)
	}
	s.StartBranch(newBranch(b.bucket), h)
	return h, nil
}
