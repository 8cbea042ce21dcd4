package gc

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// untaggedPass applies the retention key "untagged" to a repository.
//
// No record says when a manifest lost its last tag, and the history of a busy tag is too short to
// tell. The pass therefore stores a sighting: the time at which it first found the manifest
// untagged. Losing a sighting only delays a deletion.
type untaggedPass struct {
	*retainer
	rule      *policy.Retention
	tagPushes map[format.Timestamp]bool // the pushes that set the existing tags
	tagged    map[digest.Digest]bool    // the manifests that the tags older than the rule's period keep
	manifests *store.List
	examined  map[digest.Digest]bool
	sightings *store.List
	changes   []format.ListEntry // for sightings, oldest first
}

// deleteUntagged deletes the manifests that have been untagged and unused for longer than the
// retention rule for untagged manifests allows. Without such a rule, it does nothing.
func (r *retainer) deleteUntagged(ctx context.Context) error {
	rule := policy.Untagged(r.rules)
	if rule == nil {
		return nil
	}
	manifests, err := r.records.List(ctx, db.ManifestsList(r.repository))
	if err != nil {
		return err
	}
	sightings, err := r.records.List(ctx, db.UntaggedList(r.repository))
	if err != nil && !kv.IsUnreadable(err) {
		return err
	}
	p := &untaggedPass{retainer: r, rule: rule, manifests: manifests, examined: make(map[digest.Digest]bool), sightings: sightings}
	if err := p.readTags(ctx); err != nil {
		return err
	}
	for e := range sightings.All() {
		if !manifests.Has(e.Name) {
			p.changes = append(p.changes, format.Drop(e.Name, r.records.Now()))
		}
	}
	for e := range manifests.All() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil {
			continue
		}
		if err := p.visit(ctx, d); err != nil {
			return err
		}
	}
	return p.storeSightings(ctx)
}

// visit examines a manifest once, unless it can be skipped.
func (p *untaggedPass) visit(ctx context.Context, d digest.Digest) error {
	e, isListed := p.manifests.Get(db.PackDigest(d))
	if !isListed || p.examined[d] {
		return nil
	}
	skip, err := p.canSkip(ctx, d, e.Timestamp)
	if err != nil {
		return err
	}
	if skip {
		return nil
	}
	p.examined[d] = true
	if policy.DigestTagged(p.rules) {
		if err := p.visitFormerImages(ctx, d); err != nil {
			return err
		}
	}
	return p.examine(ctx, d)
}

// visitFormerImages visits the images to which a tag has ever attached a manifest. A digest tag
// keeps the former attachment of a deleted image, so these images must be judged first.
func (p *untaggedPass) visitFormerImages(ctx context.Context, d digest.Digest) error {
	users, err := p.db.Users(ctx, db.Majority, db.Object{Repository: p.repository, Digest: d})
	if err != nil {
		return err
	}
	for _, tag := range users.Names(db.TagUser) {
		if image := images.AttachedTo(tag); image != "" {
			if err := p.visit(ctx, image); err != nil {
				return err
			}
		}
	}
	return nil
}

// readTags fills tagPushes and tagged. The tag list cannot prove that an old manifest is tagged,
// because a push may fail after it has added its entry, so the old tags are read in batches.
func (p *untaggedPass) readTags(ctx context.Context) error {
	p.tagPushes = make(map[format.Timestamp]bool)
	p.tagged = make(map[digest.Digest]bool)
	var old []string
	for e := range p.tagList.All() {
		p.tagPushes[e.Timestamp] = true
		if !p.isYoung(e.Timestamp) {
			old = append(old, e.Name)
		}
	}
	for batch := range slices.Chunk(old, store.BulkReads) {
		tags, err := p.images.ReadTags(ctx, p.repository, batch)
		if err != nil {
			return err
		}
		for _, t := range tags {
			if t.Digest != "" && !p.images.GoesWithImage(p.repository, t.Name, t.Digest) {
				p.tagged[t.Digest] = true
			}
		}
	}
	return nil
}

func (p *untaggedPass) isYoung(pushed format.Timestamp) bool {
	return p.now.Sub(pushed.Time()) < p.rule.Untagged
}

// canSkip reports whether a manifest belongs to a tagged image, or is too young to expire and needs
// no sighting because it has lost no tag. That is true of most manifests, so it takes at most one
// read.
func (p *untaggedPass) canSkip(ctx context.Context, d digest.Digest, pushed format.Timestamp) (bool, error) {
	isYoung := p.isYoung(pushed)
	if p.tagged[d] || (isYoung && p.tagPushes[pushed]) {
		return true, nil
	}
	users, err := p.db.Users(ctx, db.Majority, db.Object{Repository: p.repository, Digest: d})
	if err != nil {
		return false, err
	}
	if isYoung {
		return len(users.Names(db.TagUser)) == 0, nil
	}
	return slices.ContainsFunc(users.Names(db.ManifestUser), func(index string) bool { return p.tagged[digest.Digest(index)] }), nil
}

// examine deletes a manifest if nothing keeps it, and if its last push, its last pull, and the loss
// of its last tag are all older than the rule's period.
func (p *untaggedPass) examine(ctx context.Context, d digest.Digest) error {
	began := p.records.Now()
	rec, err := p.records.Read(ctx, db.ManifestKey(p.repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) {
		return nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return err
	}
	// Keep a referrer, because a client may still push the image that it is attached to.
	if m.Subject != "" {
		return nil
	}
	h, err := p.images.Holds(ctx, images.HoldQuery{Repository: p.repository, Digest: d, Record: rec})
	if err != nil {
		return err
	}
	if !h.IsUnheld(policy.DigestTagged(p.rules)) || slices.ContainsFunc(h.Parents, isLeftToCollector) {
		return nil
	}
	if p.isForecast && len(h.Parents) > 0 { // Garbage collection removes it after its deleted index.
		return nil
	}
	clock := p.clock.Cached()
	lostTag := clock.Corrected(p.lostLastTag(d, rec, h, began))

	// A repeated push does not rewrite a record that is younger than db.Options.Renewal. An
	// undelete advances only the record's Timestamp.
	pushed := latest(m.Pushed, rec.Mtime.Time().Add(p.opt.Renewal), clock.Corrected(rec.Timestamp.Time()))
	period := p.rule.Untagged
	if p.now.Sub(pushed) < period {
		return nil
	}
	lastPull, err := p.lastPull(ctx, d)
	pulled := latest(lastPull, p.promoted, pushed) // A push also counts as a pull.
	if err != nil {
		return err
	}
	if p.unusedFor(pulled) < period {
		return nil
	}
	isKept, overBudget, err := p.checkBudgets(ctx, d, untaggedRank(d, rec))
	if err != nil {
		return err
	}
	if isKept {
		return nil
	}

	if keeps := p.background.KeepsForSource; keeps != nil && p.owner.Followed() && keeps(ctx, &p.owner, d) {
		return nil
	}

	e := Expired{Repository: p.repository, Digest: d, Rule: p.rule.Name, isUnused: true}
	waitsUntil := p.budgetsWaitUntil(d, func(rule *policy.Retention) bool { return rule.Untagged > 0 })
	if overBudget != "" { // The measurement ignores the arrival of an imported image.
		waitsUntil = latest(waitsUntil, m.Pushed.Add(recentUse))
	}
	if p.isForecast {
		e.fate = fateOfUntagged(m, rec, lastPull, overBudget != "")
		return p.deferUntil(ctx, latest(pulled.Add(period), lostTag.Add(period), waitsUntil), e)
	}
	if p.unusedFor(lostTag) < period || p.now.Before(waitsUntil) {
		e.Why = "untagged, limit " + policy.Days(period) + overBudget + digestTagNote(h)
		return p.deferUntil(ctx, latest(lostTag.Add(period), waitsUntil), e)
	}
	e.Why = fmt.Sprintf("untagged for %s, limit %s", policy.Days(p.now.Sub(latest(pushed, pulled, lostTag))), policy.Days(period))
	e.Why += overBudget + digestTagNote(h)
	deleted, err := p.deleteUnlessUsed(ctx, rec, []Expired{e})
	if deleted {
		p.report(e)
	}
	return err
}

// checkBudgets reports whether the budget of some rule still has room for a manifest. Otherwise, it
// returns the text to append to the reason for the deletion, which is empty without a budget.
func (p *untaggedPass) checkBudgets(ctx context.Context, d digest.Digest, pushed time.Time) (isKept bool, reason string, err error) {
	exceeded, err := p.exceededBudgets(ctx, d, pushed)
	if err != nil {
		return false, "", err
	}
	for _, rule := range p.rules {
		if rule.Bytes == 0 || rule.Untagged == 0 {
			continue
		}
		if !slices.Contains(exceeded, rule) {
			return true, "", nil
		}
		reason = ", " + rule.BudgetReason()
	}
	return false, reason, nil
}

// isLeftToCollector reports whether a user has deleted a manifest's index or subject. The user may
// want to free the whole image with an immediate run, which would keep the manifest for a grace
// period if a retention rule deleted it.
func isLeftToCollector(p images.Parent) bool { return db.Restorable(p.Record) && !db.Expired(p.Record) }

// lostLastTag returns an upper bound for the time at which a manifest lost its last tag, or zero if
// it never had one. If the manifest has no valid sighting, it adds one with the timestamp now.
func (p *untaggedPass) lostLastTag(d digest.Digest, rec *format.Record, h images.Holds, now format.Timestamp) time.Time {
	// Every version of the registry renews a back-reference before it sets a tag. Until that push
	// must have ended, a sighting does not prove that the manifest has stayed untagged.
	validFrom := max(rec.Timestamp, rec.Mtime, h.NewestBackref).Time().Add(db.PendingUseTimeout)
	var lastTagChange time.Time
	for _, t := range h.OtherTags {
		lastTagChange = latest(lastTagChange, t.Set)
		// A restore can load a sighting that is newer than the restored tags.
		validFrom = latest(validFrom, t.LeftAt(d))
	}

	name := db.PackDigest(d)
	sighting, _ := p.sightings.Get(name)
	sighted := sighting.Timestamp.Time()
	if !p.sightings.Has(name) || sighted.Before(validFrom) {
		if !lastTagChange.IsZero() && !now.Time().Before(validFrom) {
			p.changes = append(p.changes, format.Add(name, now))
		}
		return lastTagChange
	}
	// After a restore, a manifest that has left its tag's history has only its sighting.
	if lastTagChange.IsZero() || sighted.Before(lastTagChange) {
		return sighted
	}
	return lastTagChange
}

func (p *untaggedPass) storeSightings(ctx context.Context) error {
	slices.Reverse(p.changes) // Append needs the newest entry first.
	for batch := range slices.Chunk(p.changes, db.MaxAppendEntries) {
		if err := p.records.Append(ctx, db.UntaggedList(p.repository), batch...); err != nil {
			return err
		}
	}
	return nil
}
