package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// Undelete is a request to restore a tag, a manifest, or a repository.
type Undelete struct {
	Repository string
	// Tag names the tag to restore. The tag is set back to the manifest that it pointed to before
	// it was deleted or last moved. An index and the parts that were pushed to the tag just before
	// it count as one move. If an undelete has set the tag, only a request with Digest moves it.
	Tag string
	// Digest is a manifest to restore, together with the tags that were deleted with it. If Tag is
	// also set, Digest instead selects which of the tag's earlier manifests the tag will point to.
	// If Tag and Digest are both empty, the whole repository is restored to its state before its
	// last removal.
	Digest digest.Digest
	// IfDeleted allows the request to restore only a deleted tag. If Tag exists, the request fails
	// with ErrNotDeleted.
	IfDeleted bool
	// IfMatch, if not empty, is the manifest that Tag must currently point to. If the tag points
	// elsewhere, the undelete fails with ErrPrecondition.
	IfMatch digest.Digest
	By      string // the user name to record for the change; default: db.ByUndelete
	IsAdmin bool   // see permit.Actor
	// DryRun makes the undelete change nothing. A dry run only checks that the content still
	// exists, and ignores quotas and immutable tags. To predict the result exactly, run a real
	// undelete inside Store.WithScratch, which discards all changes.
	DryRun bool
}

func (u *Undelete) String() string { return Name(u.Repository, u.Tag, u.Digest) }

// Undeleted lists the manifests and tags that an undelete has restored. After a dry run, it lists
// those that a real run would restore.
type Undeleted struct {
	Manifests []digest.Digest // the restored manifests, including children and referrers
	Tags      []string
	Blocked   []digest.Digest // the manifests that the undelete of a repository has skipped
	// Until is the earliest of the deadlines for restoring these manifests. It is zero if no
	// manifest was restored.
	Until time.Time
}

// undeletion holds the state of one worker of a running Undelete.
type undeletion struct {
	*Store
	*undeleteProgress
	gate    *Gate
	request Undelete
	removal *db.Removal // the last removal of the repository, or nil
	blocked *denylist.List
}

// Undelete restores content that was deleted or overwritten within the grace period. It restores
// manifests byte for byte, with their children and the attachments that were deleted with them. It
// works as a push of the retained content, so it is idempotent and safe during concurrent pushes,
// pulls, and deletions. It fails with ErrTooLate or ErrNotDeleted, or with ErrManifestUnknown or
// ErrTagUnknown if the target never existed.
//
// An image is restored completely or not at all; a repository is restored as far as possible. The
// requested manifest and its tags are written last, and repeating an interrupted undelete completes
// it.
func (s *Store) Undelete(ctx context.Context, request Undelete) (Undeleted, error) {
	return s.Gate(permit.Actor{Way: permit.Undelete, Name: request.By, IsAdmin: request.IsAdmin}).undelete(ctx, request)
}

// undo restores what the gate's actor has just deleted, unless a push has already done so.
func (g *Gate) undo(ctx context.Context, image ImageRef) error {
	request := Undelete{Repository: image.Repository, Tag: image.Tag, Digest: image.Digest, IfDeleted: true, By: g.actor.Name}
	_, err := g.As(permit.Actor{Way: permit.Completion}).undelete(ctx, request)
	if errors.Is(err, ErrNotDeleted) || errors.Is(err, ErrPrecondition) {
		return nil
	}
	return err
}

func (g *Gate) undelete(ctx context.Context, request Undelete) (Undeleted, error) {
	s := g.store
	if err := CheckRepository(request.Repository); err != nil {
		return Undeleted{}, err
	}
	if err := s.Admit(request.Repository); err != nil {
		return Undeleted{}, err
	}
	if mayMoveTag := request.Tag != "" && !request.IfDeleted; mayMoveTag {
		if err := g.checkSignatureRemoval(ctx, ImageRef{Repository: request.Repository, Tag: request.Tag}); err != nil {
			return Undeleted{}, err
		}
	}
	blocked, err := g.denylist(ctx)
	if err != nil {
		return Undeleted{}, err
	}
	if request.Tag != "" || request.Digest != "" {
		rehearsal := request
		rehearsal.DryRun = true
		if done, err := g.undeleteOnce(ctx, rehearsal, blocked); err != nil {
			return Undeleted{}, err
		} else if request.DryRun {
			return done, nil
		}
	}
	done, err := g.undeleteOnce(ctx, request, blocked)
	if len(done.Tags) > 0 && !request.DryRun {
		// If the repository follows another registry, ask the follower to check it soon. The
		// follower would notice the restored tag anyway, but would report it only hours later.
		if o, err := s.Owner(ctx, request.Repository); err == nil && o.Followed() {
			_, _ = s.Recheck(ctx, request.Repository)
		}
	}
	return done, err
}

func (g *Gate) undeleteOnce(ctx context.Context, request Undelete, blocked *denylist.List) (Undeleted, error) {
	s := g.store
	request.By = cmp.Or(request.By, db.ByUndelete)
	u := &undeletion{Store: s, gate: g, undeleteProgress: newUndeleteProgress(), request: request, blocked: blocked}
	var err error
	if u.removal, err = s.db.ReadRemoval(ctx, u.request.Repository); err != nil {
		return Undeleted{}, err
	}
	if b := u.blocked.OfName(denylist.Place{Repository: request.Repository, Tag: request.Tag, IsCached: true}); b != nil {
		return Undeleted{}, refuseUndelete(b)
	}
	switch {
	case u.request.Tag != "":
		if err = CheckTag(u.request.Tag); err == nil {
			err = u.restoreTag(ctx)
		}
	case u.request.Digest != "":
		if err = CheckDigest(u.request.Digest); err == nil {
			err = u.restoreManifest(ctx, u.request.Digest)
		}
		if err == nil && len(u.result.Manifests)+len(u.result.Tags) == 0 {
			err = fmt.Errorf("%s: %w: it still exists", &request, ErrNotDeleted)
		}
	default:
		err = u.restoreRepository(ctx)
	}
	return u.result, err
}

// checkBlocked returns an error if a block covers the manifest that p would restore.
func (u *undeletion) checkBlocked(ctx context.Context, p *put) error {
	m := &Manifest{Digest: p.Digest, MediaType: p.MediaType, Content: p.Content, Origin: p.Origin}
	b, err := u.gate.blockOf(ctx, u.blocked, p.repository, m)
	if err != nil {
		return err
	}
	if b == nil {
		return nil
	}
	return refuseUndelete(b)
}

func refuseUndelete(b *denylist.Entry) error {
	refusal := b.Refusal()
	if !b.IsOfCache() {
		refusal.Message += ` (an administrator can lift the block with "block rm")`
	} else {
		refusal.Message += " (to allow it: " + b.LiftCommand() + ")"
	}
	return refusal
}
