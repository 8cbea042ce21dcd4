package gc

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// errRulesChanged ends the deletions that the former rules have selected.
var errRulesChanged = errors.New("the rules have changed")

// runWithCurrentRules starts over whenever the rules change. Even a new immutable tag can save
// another tag, because it no longer counts among the newest.
func (r *retainer) runWithCurrentRules(ctx context.Context) error {
	for {
		r.policy = r.db.Rules()
		r.rules = r.policy.Retained(r.repository)
		if !r.appliesTeamRules() {
			r.team = nil
		}
		if len(r.rules) == 0 && r.team == nil {
			return nil
		}
		r.now = r.opt.Now()
		r.deferred = nil
		if err := r.run(ctx); !errors.Is(err, errRulesChanged) {
			return err
		}
	}
}

// checkRules must precede each deletion.
func (r *retainer) checkRules() error {
	if r.policy != nil && r.policy != r.db.Rules() {
		return errRulesChanged
	}
	return nil
}

func (r *retainer) gate() *images.Gate {
	if r.runGate == nil {
		r.runGate = r.images.Gate(permit.Actor{Way: permit.Retention})
	}
	return r.runGate
}

// gateFor returns the gate that records a deletion under the name of its rule.
func (r *retainer) gateFor(e Expired) *images.Gate {
	return r.gate().As(permit.Actor{Way: permit.Retention, Name: e.User()})
}

// isPulled reports whether a pull since the evaluation saves the image of some deletions. The
// evaluation keeps every image with a pull of the last day, so such a pull is new.
func (r *retainer) isPulled(ctx context.Context, expired ...Expired) (bool, error) {
	if r.isDry || !slices.ContainsFunc(expired, func(e Expired) bool { return e.isUnused }) {
		return false, nil
	}
	times, err := r.images.PullTimes(ctx, r.repository)
	if err != nil {
		return false, err
	}
	if times.IsSame(r.pulled) {
		return false, nil
	}
	last, err := times.OfImage(ctx, expired[0].Digest)
	return times.Damaged() || r.now.Sub(last) < db.PulledPrecision, err
}

// renewed reports whether a tag was pushed again after the retention rules were evaluated.
func (r *retainer) renewed(ctx context.Context, tag string) (bool, error) {
	c := r.tags[tag]
	at, err := r.db.LastPush(ctx, r.repository, tag, c.TagChange)
	return at.After(c.pushed), err
}

// expire deletes expired tags together with their manifest d, and reports each deleted tag. If
// another tag, an index, or a subject keeps the manifest, expire deletes only the tags. It deletes
// nothing if the image is running, or has vanished upstream.
func (r *retainer) expire(ctx context.Context, d digest.Digest, tags []Expired) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.vanished[images.ImageRef{Repository: r.repository, Digest: d}] {
		return nil
	}
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil {
		return err
	}
	withManifest := false
	var note string
	if db.Visible(rec) {
		h, err := r.images.Holds(ctx, images.HoldQuery{Repository: r.repository, Digest: d, Record: rec, IgnoredTags: tagsOf(tags)})
		if err != nil {
			return err
		}
		note = digestTagNote(h)
		// Do not delete a manifest that was recently pushed by digest. Such a push counts as a use
		// of the image, and the client may be about to push an index that lists the manifest.
		repushed, untagged := r.now.Sub(h.Repushed.Time()), policy.Untagged(r.rules)
		switch {
		case !h.GoesWithLastTag():
		case untagged != nil && repushed < untagged.Untagged:
			// Delete only the tags. The rule for untagged manifests deletes the manifest later.
		case repushed < db.PendingUseTimeout:
			return nil
		default:
			if withManifest, err = r.canOmitDeletion(ctx, d, rec); err != nil {
				return err
			}
			if withManifest {
				break
			}
			if withManifest, err = r.deleteUnlessUsed(ctx, rec, tags); err != nil {
				return err
			}
		}
	}
	for _, e := range tags {
		if withManifest {
			e.Why += note
			r.report(e)
			continue
		}
		deleted, err := r.untag(ctx, e)
		if err != nil {
			return err
		}
		if deleted {
			r.report(e)
		}
	}
	return nil
}

// untag deletes an expired tag, and leaves the tag's manifest in place. It keeps the tag if a
// client has pushed it again, or has pulled its image.
//
// A concurrent push of the tag is safe. The push renews the manifest's back-reference to the tag,
// and then reads the tag. untag does the reverse: it deletes the tag, and then reads the
// back-reference. At least one of the two sees the other's write. If the push sees the deletion, it
// sets the tag again. If untag sees the push, it restores the tag.
func (r *retainer) untag(ctx context.Context, e Expired) (deleted bool, err error) {
	ctx, cancel := r.db.Detach(ctx)
	defer cancel()
	t, err := r.db.ReadTag(ctx, r.repository, e.Tag)
	if err != nil {
		return false, err
	}
	if t.Digest != e.Digest {
		return false, nil
	}
	isUsed, err := r.isUsed(ctx, e)
	if err != nil {
		return false, err
	}
	if isUsed {
		return false, nil
	}
	tag, err := r.gateFor(e).PermitTag(ctx, r.repository, e.Tag)
	if err = cmp.Or(err, r.checkRules()); err == nil {
		err = tag.DeleteVersion(ctx, t)
	}
	if isRefusal(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	isUsed, err = r.isUsed(ctx, e)
	if err != nil {
		return false, err
	}
	if isUsed {
		return false, tag.Undo(ctx, e.Digest)
	}
	return true, nil
}

// isUsed reports whether a push or a pull since the evaluation saves a tag.
func (r *retainer) isUsed(ctx context.Context, e Expired) (bool, error) {
	renewed, err := r.renewed(ctx, e.Tag)
	if err != nil {
		return false, err
	}
	if renewed {
		return true, nil
	}
	return r.isPulled(ctx, e)
}

// deleteUnlessUsed deletes the manifest rec, together with its expired tags. expired has one entry
// without a tag for an untagged manifest. The manifest is kept if a concurrent push has added an
// index or tag that refers to it, or has pushed one of the tags again, and if a pull saves it.
func (r *retainer) deleteUnlessUsed(ctx context.Context, rec *format.Record, expired []Expired) (deleted bool, err error) {
	ctx, cancel := r.db.Detach(ctx)
	defer cancel()
	isPulled, err := r.isPulled(ctx, expired...)
	if err != nil {
		return false, err
	}
	if isPulled {
		return false, nil
	}
	d, expiring := expired[0].Digest, tagsOf(expired)
	image, err := r.gateFor(expired[0]).PermitManifest(ctx, r.repository, d)
	if err = cmp.Or(err, r.checkRules()); err == nil {
		err = image.DeleteUnless(ctx, rec, func(tag string) error { return r.checkExpiring(ctx, d, tag, expiring[tag]) })
	}
	if isRefusal(err) || errors.Is(err, db.ErrConflict) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	isPulled, err = r.isPulled(ctx, expired...)
	if err != nil {
		return true, err
	}
	if isPulled {
		return false, image.Undo(ctx)
	}
	return true, nil
}

// checkExpiring fails with *images.InUseError if a tag keeps the manifest d.
func (r *retainer) checkExpiring(ctx context.Context, d digest.Digest, tag string, isExpiring bool) error {
	if r.images.GoesWithImage(r.repository, tag, d) {
		return nil
	}
	if isExpiring {
		// If this read misses a concurrent push, nothing is lost, because the push finds the
		// manifest marked for deletion and writes the manifest again.
		renewed, err := r.renewed(ctx, tag)
		if err != nil {
			return err
		}
		if !renewed {
			return nil
		}
	}
	return &images.InUseError{Digest: d, User: tag}
}
