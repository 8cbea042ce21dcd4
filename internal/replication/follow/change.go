package follow

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// change is a pending update of a local repository. It either sets or deletes a tag to match the
// source, or deletes a signature that the source has revoked.
type change struct {
	local *db.Tag         // the local tag, which was read before the source's tag
	to    images.TagState // the source's tag; its Digest is "" if the source lacks the tag
	// hasExactTime means that the source's clock has issued to.Changed.
	hasExactTime bool
	// signature is the digest of a signature that the source has revoked. If signature is set, the
	// fields local and to are unset.
	signature digest.Digest
	// suspicion is the reason why this particular change needs an operator's confirmation, or "". A
	// change without a suspicion can still be held back if too many tags change at once.
	suspicion string
	routine   bool // the change is exempt from Options.MaxChanged
	held      bool // the change is held back until an operator confirms it
	confirmed bool
	isOld     bool // the source's tag predates the following, so setting it causes no webhook
}

// These are the reasons for which an individual change is held back until an operator confirms it.
const (
	olderImage     = "the source has gone back to an older image"
	lostTag        = "the source has lost it"
	newID          = "the source's registry ID has changed, as after a restore"
	unreplicated   = "the source does not have the image that was pushed here"
	lostPush       = "it was pushed here, and the push did not reach the source"
	withRollback   = "the source has deleted it, and moved another tag back to an older image"
	localSignature = "this signature was pushed or restored here, and the source does not have it"
	runsHere       = "the source has deleted it, but its image runs in an environment of this registry"
)

// mayRemoveRunning reports whether a tag's deletion has an operator's consent, for which "follow
// resume" counts too. An attached tag needs none, because suspect has judged it by its image.
func (c *change) mayRemoveRunning() bool {
	return c.confirmed || c.local.Undeleted || images.AttachedTo(c.local.Name) != ""
}

// reference returns the tag or the digest that a change concerns.
func (c *change) reference() string {
	if c.signature != "" {
		return string(c.signature)
	}
	return c.local.Name
}

// name returns REPOSITORY:TAG or REPOSITORY@DIGEST.
func (c *change) name(repository string) string {
	if c.signature != "" {
		return images.Name(repository, "", c.signature)
	}
	return images.Name(repository, c.local.Name, "")
}

func (c *change) describe(deletions bool) string {
	switch {
	case c.suspicion == "" && c.to.Digest != "":
		return "too many tags have changed (maxchanged), and the source has moved it to " + string(c.to.Digest)
	case c.suspicion == "" && c.to.Expired:
		return "too many tags have changed, and it has expired at the source; followretention accepts such deletions"
	case c.suspicion == "":
		return "too many tags have changed (maxchanged), and the source has deleted it"
	case c.to.Digest != "":
		return c.suspicion + "; confirming moves it to " + string(c.to.Digest)
	case deletions:
		return c.suspicion + "; confirming deletes it here"
	}
	return c.suspicion + "; confirming keeps it here"
}

// suspect returns the reason why a change of an existing tag needs an operator's confirmation, or
// "" if there is no such reason.
func (c *comparison) suspect(ctx context.Context, local *db.Tag, theirs images.TagState) (string, error) {
	moved, extended := theirs.Digest != "", c.source.extended
	switch {
	case local.Undeleted && slices.ContainsFunc(local.History, func(h db.TagChange) bool { return h.By == c.actor }):
		// The follower once set this tag, and it was later undeleted here. Such a tag is paused,
		// and gets this far only after an operator has run "follow resume". That command counts as
		// the confirmation.
		return "", nil
	case extended && theirs.Changed.Before(c.pushed[local.Name]):
		if local.By != c.actor {
			// The local tag is newer than the source's tag, and the follower did not set it. A
			// client must therefore have pushed it to this registry before "follow failback" made
			// the repository follow the source.
			return lostPush, nil
		}
		if moved {
			return olderImage, nil
		}
		return lostTag, nil
	case !moved && !c.opt.Deletions:
		return "", nil
	case c.replaced:
		return newID, nil
	case !extended && moved && slices.ContainsFunc(local.History, func(h db.TagChange) bool { return h.Digest == theirs.Digest }):
		// The tag has moved back to one of its earlier images. That may be a deliberate rollback,
		// or the source may have been restored from a backup. Only an elliptics-registry reports an
		// ID that reveals a restore, so for any other source an operator must decide.
		return olderImage, nil
	// In the next case, the follower did not set the tag, so a client must have pushed it here
	// before following began. If the source lacks that image, this registry may have the only copy.
	case local.By != c.actor && (moved || theirs.Changed.Before(c.owner.Since)):
		missing, err := c.source.isDeleted(ctx, c.r.offered.Name, string(local.Digest))
		if err != nil {
			return unreplicated, err
		}
		if missing {
			return unreplicated, nil
		}
	}
	if moved {
		return "", nil
	}
	needed, err := c.isNeededByRunningImage(ctx, local)
	if err != nil {
		return runsHere, err
	}
	if needed {
		return runsHere, nil
	}
	return "", nil
}

// isRoutine reports whether a change of an existing tag is routine. The first move of an image's
// only tag is not, so the guard still notices if many releases are overwritten.
func (c *comparison) isRoutine(ch *change) bool {
	if !c.opt.Retention || ch.suspicion != "" {
		return false
	}
	if ch.to.Digest == "" {
		return ch.to.Expired
	}
	hasChangedBefore := len(ch.local.History) > 0
	return hasChangedBefore || c.taggedImages[ch.local.Digest]
}

// isNeededByRunningImage reports whether a tag that the source has deleted must stay, because its
// image is reported as running (see package running).
//
// An attached tag, such as the signature of a running image, stays only if the source has deleted
// the image too. If the source has deleted only the signature, it has revoked the signature on
// purpose, so the local copy must be deleted as well.
func (c *comparison) isNeededByRunningImage(ctx context.Context, local *db.Tag) (bool, error) {
	subject := images.AttachedTo(local.Name)
	runs, err := c.gate.Spares(ctx, c.r.name, cmp.Or(subject, local.Digest))
	if err != nil {
		return runs, err
	}
	if !runs || subject == "" {
		return runs, nil
	}
	return c.source.isDeleted(ctx, c.r.offered.Name, string(subject))
}

// apply moves and deletes the tags of a repository as planned in r.changes, except for changes that
// await an operator's confirmation. If reachable is false, it also postpones the deletions and the
// confirmed moves, because each must first be verified with the source.
//
// Attached tags are handled last. If an image and its signature are both to be deleted, the image's
// deletion then removes the signature, so an undelete of the image restores both.
//
// If a single change fails, apply records the failure in r and continues. It returns an error only
// if the source is unavailable or ctx has ended.
func (f *Follower) apply(ctx context.Context, r *repository, reachable bool) (err error) {
	isAttached := func(c *change) int { return min(1, len(images.AttachedTo(c.reference()))) }
	slices.SortStableFunc(r.changes, func(a, b *change) int { return isAttached(a) - isAttached(b) })
	gate := f.store.Gate(f.actorWith(false))
	r.changes = slices.DeleteFunc(r.changes, func(c *change) bool {
		var failed error
		switch {
		case c.held || c.to.Digest == "" && !f.opt.Deletions:
			// The change is held back, or is a deletion while Options.Deletions is off. Do not
			// apply it, but keep it in r.changes. If it were dropped, Follower.admit would forget
			// any confirmation that an operator has given for it, and the operator would be asked
			// again.
			return false
		case c.to.Digest != "" && !c.confirmed:
			failed = f.setTag(ctx, r, c)
		case !reachable || err != nil:
			return false
		case c.to.Digest != "":
			failed = f.setConfirmedTag(ctx, r, c)
		case c.signature != "":
			failed = f.deleteSignature(ctx, gate.As(f.actorWith(true)), r, c.signature)
		default:
			failed = f.deleteTag(ctx, gate.As(f.actorWith(c.mayRemoveRunning())), r, c)
		}
		if isInterruption(ctx, failed) {
			err = failed
			return false
		}
		if failed != nil && c.signature != "" {
			r.fail("signature "+c.reference(), failed)
		} else if failed != nil {
			r.fail("tag "+c.reference(), failed)
		}
		return true
	})
	return err
}

// setConfirmedTag is like setTag, but first checks that the source's tag has not changed. A resumed
// poll may have planned the move hours before an operator confirmed it.
func (f *Follower) setConfirmedTag(ctx context.Context, r *repository, c *change) error {
	theirs, err := f.source.tag(ctx, r.offered.Name, c.local.Name)
	if err != nil {
		return err
	}
	if theirs.Digest != c.to.Digest {
		return errors.New("the source has changed it again, so the confirmed move was not applied")
	}
	return f.setTag(ctx, r, c)
}

// setTag points a tag to an image that has been copied, unless the local tag has changed since it
// was read.
func (f *Follower) setTag(ctx context.Context, r *repository, c *change) error {
	err := f.copier.WithManifest(ctx, r.name, c.to.Digest, func(m *images.Manifest) error {
		r.tagged.Store(true)
		_, err := f.store.PutManifest(ctx, r.name, images.PutManifest{
			Content: m.Content, MediaType: m.MediaType, Digest: m.Digest, Imported: true, Way: permit.Follower,
			Tags: []string{c.local.Name}, IfUnchanged: c.local, Pushed: c.to.Changed, IsPushedExact: c.hasExactTime, Rank: c.to.Rank, By: f.actor,
			Unreported: c.isOld,
		})
		return err
	})
	if err == nil && c.local.Digest != "" {
		f.opt.Logger.Info("moved a tag", "name", r.name+":"+c.local.Name, "from", c.local.Digest, "to", c.to.Digest)
	}
	if err == nil && f.opt.Changed != nil {
		f.opt.Changed(r.name, c.local.Name, c.to.Digest, false)
	}
	return err
}

// deleteTag deletes a local tag, after confirming with the source that the tag no longer exists
// there. If the source has deleted the tag's image too, deleteTag also deletes the local image,
// unless it is still referenced here.
func (f *Follower) deleteTag(ctx context.Context, gate *images.Gate, r *repository, c *change) error {
	deleted, err := f.source.isDeleted(ctx, r.offered.Name, c.local.Name)
	if err != nil {
		return err
	}
	if !deleted {
		return errors.New("the source does not list it, but still serves it")
	}
	d := c.local.Digest
	withImage, err := f.source.isDeleted(ctx, r.offered.Name, string(d))
	if err != nil {
		return err
	}
	tag, err := gate.PermitTag(ctx, r.name, c.local.Name)
	if err != nil {
		return err
	}
	if err := tag.DeleteUnchanged(ctx, c.local); err != nil && !errors.Is(err, images.ErrTagUnknown) {
		return err
	}
	f.opt.Logger.Info("deleted a tag", "name", r.name+":"+c.local.Name, "from", d)
	r.tags--
	if f.opt.Changed != nil {
		f.opt.Changed(r.name, c.local.Name, d, true)
	}
	if !withImage {
		return nil
	}
	image, err := gate.PermitManifest(ctx, r.name, d)
	if err == nil {
		_, err = image.DeleteIfUntagged(ctx, func() (bool, error) { return true, nil })
	}
	if errors.As(err, new(*images.InUseError)) || errors.Is(err, images.ErrRunning) {
		return nil
	}
	return err
}
