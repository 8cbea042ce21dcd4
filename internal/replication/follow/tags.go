package follow

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// syncTag brings one tag in step with the source. If the tag exists only at the source, syncTag
// creates it. If an existing local tag must be moved or deleted, syncTag only plans that change.
//
// local is the state of the local tag. The caller reads it before syncTag reads the source's tag,
// so that an outdated answer from the source cannot overwrite a newer local tag.
func (c *comparison) syncTag(ctx context.Context, local *db.Tag) error {
	name := local.Name
	isNeeded, err := c.isAttachedToLocalImage(ctx, name)
	if err != nil {
		return err
	}
	listed, isListed := c.listed[name]
	// A resumed poll skips the tags that it has verified, even those that are no longer listed.
	// Otherwise, it could see the deletions of a rollback, but not the moves that reveal it.
	isVerified := false
	if !c.source.extended {
		c.record(func() { listed.Digest, isVerified = c.r.verified[name] })
	}

	existsHere := local.Digest != ""
	isWanted := isListed && (isNeeded || c.selection.HasTag(name))
	isPaused := existsHere && c.changedLocally(local) && !db.IsRuleActor(local.By)
	// An elliptics-registry is asked once about a missing tag, which may reveal a rollback.
	isKept := !isListed && !c.opt.Deletions && (!c.source.extended || c.r.kept[name])
	isDeletionVerified := !isListed && isVerified && listed.Digest == ""
	switch {
	case !existsHere && !isWanted:
		return nil
	case !isNeeded && c.wasRemoved(local, listed):
		c.noteRemoved(local)
		return nil
	case isPaused:
		c.record(func() { c.paused = append(c.paused, name) })
		return nil
	case existsHere && local.Digest == listed.Digest:
		if isListed && c.isSearchDue(local) {
			return c.copy(ctx, local.Digest)
		}
		return c.completeIndex(ctx, local.Digest)
	case isKept:
		c.record(func() { c.kept[name] = true })
		return nil
	case isDeletionVerified:
		return c.submit(ctx, &change{local: local, to: images.TagState{Name: name}})
	}
	return c.queryAndSync(ctx, local, isNeeded)
}

// copyRanks stores the ranks that the source has begun to report since the tags were copied, as it
// does for converted tags after its upgrade. A tag without its rank counts as newer, so the oldest
// tags go first: an interruption then ranks no old release above a new one.
func (c *comparison) copyRanks(ctx context.Context, local []*db.Tag) error {
	var unranked []*db.Tag
	for _, t := range local {
		theirs := c.listed[t.Name]
		isCopy := t.Digest != "" && t.Digest == theirs.Digest && t.By == c.actor
		if isCopy && t.Rank.IsZero() && !theirs.Rank.IsZero() {
			unranked = append(unranked, t)
		}
	}
	slices.SortFunc(unranked, func(a, b *db.Tag) int { return c.listed[a.Name].Rank.Compare(c.listed[b.Name].Rank) })
	for _, t := range unranked {
		if err := c.store.SetRank(ctx, c.r.name, t, c.listed[t.Name].Rank); err != nil {
			return err
		}
	}
	return nil
}

// isAttachedToLocalImage reports whether a tag, such as a signature, belongs to a local image. Such
// a tag is needed even if it is not selected, or was removed here.
func (c *comparison) isAttachedToLocalImage(ctx context.Context, tag string) (bool, error) {
	subject := images.AttachedTo(tag)
	if subject == "" {
		return false, nil
	}
	manifests, err := c.store.ManifestSet(ctx, c.r.name)
	if err != nil {
		return false, err
	}
	return manifests.Has(subject), nil
}

// queryAndSync continues syncTag if the source's list of tags is not enough for a decision.
func (c *comparison) queryAndSync(ctx context.Context, local *db.Tag, isNeeded bool) error {
	theirs, err := c.source.tag(ctx, c.r.offered.Name, local.Name)
	if err != nil {
		return err
	}
	_, isListed := c.listed[local.Name]
	switch {
	case theirs.Digest == "" && isListed: // either deleted just now, or the source is damaged
		return errors.New("the source lists it, but does not serve it")
	case theirs.Digest == local.Digest:
		if c.isSearchDue(local) {
			if err := c.copy(ctx, theirs.Digest); err != nil {
				return err
			}
		}
		c.noteVerified(theirs)
		return nil
	case !isNeeded && c.wasRemoved(local, theirs):
		c.noteRemoved(local)
		c.noteVerified(theirs)
		return nil
	case theirs.Digest == "":
		c.noteVerified(theirs)
		return c.submit(ctx, &change{local: local, to: theirs})
	}
	return c.copyAndSubmit(ctx, local, theirs)
}

// copyAndSubmit copies the image of a new or moved tag, and submits the change. It returns
// errCopying while that image is still being copied, even if the tag advances to an earlier one.
func (c *comparison) copyAndSubmit(ctx context.Context, local *db.Tag, theirs images.TagState) error {
	pushed, isKnown, err := c.pushTime(theirs)
	if err != nil {
		return err
	}
	theirs.Changed = pushed
	newest := &change{local: local, to: theirs, hasExactTime: c.source.extended && isKnown}
	// A rollback or an undelete at the source is news, although the tag's push time may be old.
	isFirstCopy := local.Set.IsZero()
	newest.isOld = isFirstCopy && c.predatesFollowing(pushed, isKnown)

	err = c.copyWithAttachedTags(ctx, local, theirs.Digest)
	if errors.Is(err, errCopying) {
		earlier, err := c.catchUp(ctx, newest)
		if err != nil {
			return err
		}
		return cmp.Or(c.submit(ctx, earlier), errCopying)
	}
	if err != nil {
		return err
	}
	if !c.source.extended {
		// This is safe before the local tag is set, because the next pass skips the tag only if
		// the local tag has this digest.
		c.noteVerified(theirs)
	}
	return c.submit(ctx, newest)
}

// noteVerified records the digest that the source has reported for a tag, so that a pass that
// resumes after a rate limit does not ask the source about the tag again.
func (c *comparison) noteVerified(theirs images.TagState) {
	c.record(func() {
		if c.r.verified == nil {
			c.r.verified = make(map[string]digest.Digest)
		}
		c.r.verified[theirs.Name] = theirs.Digest
	})
}

// noteSearched records that an image's referrers were copied, so that the current search for new
// referrers does not check the image again.
func (c *comparison) noteSearched(d digest.Digest) {
	c.record(func() {
		if c.r.searchedImages == nil {
			c.r.searchedImages = make(map[digest.Digest]bool)
		}
		c.r.searchedImages[d] = true
	})
}

// noteRemoved records that a tag was deleted in this registry although the source still has it.
// Deletions by a retention rule are recorded separately from other deletions.
func (c *comparison) noteRemoved(local *db.Tag) {
	if c.opt.Retention && local.IsCleanup() && images.AttachedTo(local.Name) != "" {
		// The two sites expire an untagged image and its signatures at different times. If the
		// image has a tag at the source, that tag is reported.
		return
	}
	c.record(func() {
		if db.IsRuleActor(local.By) {
			c.expired++
			c.anExpired = min(cmp.Or(c.anExpired, local.Name), local.Name)
		} else {
			c.deleted = append(c.deleted, local.Name)
		}
	})
}

// isSearchDue reports whether to ask the source for new referrers of a tag's image. This is never
// needed if the source is an elliptics-registry, which lists all referrers together with the tags.
// With any other source, every image is checked once per searchInterval.
//
// Images are usually signed soon after their push, so new tags are checked more often: when their
// age reaches 1, 2, 4, 8, ... times Options.Interval. The tags of the follower's initial copy do
// not count as new.
func (c *comparison) isSearchDue(local *db.Tag) bool {
	if c.source.extended {
		return false
	}
	if c.search {
		c.mu.Lock()
		defer c.mu.Unlock()
		return !c.r.searchedImages[local.Digest]
	}
	ageDoublings := func(at time.Time) int {
		return bits.Len64(uint64(max(0, at.Sub(local.Set)) / max(c.opt.Interval, time.Second)))
	}
	copied := c.Status().FirstCopied
	isNew := !copied.IsZero() && local.Set.After(copied) && c.now().Sub(local.Set) < searchInterval
	return isNew && ageDoublings(c.start) > ageDoublings(c.r.compared)
}

// completeIndex copies the child manifests that are missing from a local index. The source may have
// received them only after the index was copied. completeIndex runs once per searchInterval, and
// only if the source is an elliptics-registry. With other sources, the search for referrers copies
// the missing children.
func (c *comparison) completeIndex(ctx context.Context, d digest.Digest) error {
	if !c.search || !c.source.extended {
		return nil
	}
	err := c.copier.WithManifest(ctx, c.r.name, d, func(m *images.Manifest) error { return c.lookUpReferences(ctx, m, false) })
	if errors.Is(err, images.ErrManifestUnknown) {
		return c.copy(ctx, d)
	}
	return err
}

// pushTime returns when a tag was pushed to the source. Retention rules need this time to find the
// newest tags. pushTime prefers the time from the source's vendor-specific API, and falls back to
// the Last-Modified header. If it gets no plausible time, it makes one up, assuming that tags with
// higher version numbers were pushed later.
func (c *comparison) pushTime(theirs images.TagState) (pushed time.Time, isKnown bool, _ error) {
	pushed = theirs.Changed
	if !c.source.extended && len(c.listed) > 1 {
		if err := c.loadPushTimes(); err != nil {
			return time.Time{}, false, err
		}
		pushed = cmp.Or(c.pushTimes[theirs.Name], pushed)
	}
	now := c.now()
	isPlausible := !pushed.IsZero() && !pushed.After(now.Add(time.Hour))
	if isPlausible {
		return pushed, true, nil
	}
	estimate := c.listed[theirs.Name].Changed
	if estimate.IsZero() || estimate.After(now) {
		return now, false, nil
	}
	return estimate, false, nil
}

// predatesFollowing reports whether the source had a tag before this registry began to follow it.
// If the tag's push time is unknown, that is assumed of the whole initial copy.
func (c *comparison) predatesFollowing(pushed time.Time, isKnown bool) bool {
	// New settings reset Started, and "follow resume" resets Since.
	started := c.Status().Started
	if !isKnown {
		return c.isInitialCopy() && !c.owner.Since.Before(started)
	}
	return pushed.Before(started) && pushed.Before(c.owner.Since)
}

// readPushTimes asks the source when the repository's tags were pushed. It fails only if the pass
// is interrupted. After any other error it returns an empty map, because unknown push times must
// not keep images from being copied.
func (c *comparison) readPushTimes(ctx context.Context) (map[string]time.Time, error) {
	times, err := c.source.PushTimes(ctx, c.r.offered.Name)
	if err != nil && !isInterruption(ctx, err) {
		c.opt.Logger.Warn("cannot read when the tags were pushed, so they are ordered by version", "name", c.r.name, "error", err)
		return map[string]time.Time{}, nil
	}
	return times, err
}

// submit handles a change of a tag whose image has already been copied. If the tag does not exist
// locally, submit creates it at once. A move or deletion of an existing tag is only added to the
// plan, which is applied at the end of the pass.
func (c *comparison) submit(ctx context.Context, ch *change) (err error) {
	if ch.local.Digest == "" {
		if err := c.setTag(ctx, c.r, ch); err != nil {
			return err
		}
		c.record(func() { c.count(c.now()) })
		return nil
	}
	ch.suspicion, err = c.suspect(ctx, ch.local, ch.to)
	if err != nil {
		return err
	}
	ch.routine = c.isRoutine(ch)
	isIgnoredDeletion := ch.to.Digest == "" && !c.opt.Deletions && ch.suspicion == ""
	if isIgnoredDeletion {
		c.record(func() { c.kept[ch.local.Name] = true })
	} else {
		c.record(func() { c.changes = append(c.changes, ch) })
	}
	return nil
}

// changedLocally reports whether a tag's last change did not come from the follower. It ignores
// changes from before following began or was last resumed.
func (c *comparison) changedLocally(t *db.Tag) bool {
	return t.By != c.actor && t.Set.After(c.owner.Since)
}

// wasRemoved reports whether a retention rule or a purge has deleted the local tag. The follower
// must not copy such a tag again, because that would undo the deletion. The result is false if the
// source has since moved the tag to a different image.
func (c *comparison) wasRemoved(local *db.Tag, theirs images.TagState) bool {
	isDeleted := local.Digest == "" && len(local.History) > 0
	if !isDeleted || theirs.Digest == "" || local.History[0].Digest != theirs.Digest {
		return false
	}
	if c.source.extended && theirs.Changed.After(local.Set) {
		return false
	}
	if db.IsRuleActor(local.By) {
		return c.hasRetention(c.r.name)
	}
	return c.changedLocally(local)
}

// copyWithAttachedTags copies the image d, and then its attached tags. The caller sets the tag only
// afterwards, so the tag never appears without its signatures.
func (c *comparison) copyWithAttachedTags(ctx context.Context, local *db.Tag, d digest.Digest) error {
	tag := local.Name
	err := c.copy(ctx, d, c.similarImages(local)...)
	if err != nil {
		return err
	}
	c.noteNewestImage(tag, d)
	c.record(func() { err = cmp.Or(c.copiedEarlier[d], c.copies).CheckTag(tag, d) })
	if err != nil {
		return err
	}
	if images.AttachedTo(tag) != "" {
		return nil
	}
	for _, name := range images.AttachedTags(d) {
		if syncAttached := c.synced[name]; syncAttached != nil {
			if err := syncAttached(); err != nil {
				return err
			}
		}
	}
	return nil
}
