package gc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Expired is a tag, or an untagged manifest, that a retention rule deletes.
type Expired struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	Rule       string        `json:"rule"`
	Why        string        `json:"why"`
}

// User returns the user in the history of what the rule deletes.
func (e *Expired) User() string { return ruleActor(e.Rule) }

func (e *Expired) String() string {
	name := e.Repository + "@" + string(e.Digest)
	if e.Tag != "" {
		name = e.Repository + ":" + e.Tag
	}
	return fmt.Sprintf("%s (rule %q: %s)", name, e.Rule, e.Why)
}

// ApplyRetention deletes what the retention rules do not keep, or lists it in a
// dry run. It calls report for each. Deleted images can be restored within the
// grace period. It reads the lists of all repositories with rules, and deletes
// nothing unless all groups answer.
func (c *Collector) ApplyRetention(ctx context.Context, dry bool, report func(Expired)) error {
	ctx = replica.UseReserve(ctx)
	if c.opt.Origin != "" {
		if err := c.images.CheckOrigin(ctx); err != nil {
			return err
		}
	}
	rules := c.Rules()
	if rules == nil || len(rules.Retention) == 0 {
		return nil
	}
	list := c.records.List
	if !dry {
		if err := c.records.Settled(ctx); err != nil {
			return err
		}
		list = c.records.ListEverywhere
	}
	repositories, err := list(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	for e := range repositories.All() {
		of := rules.Retained(e.Name)
		if len(of) == 0 {
			continue
		}
		r := &retainer{Collector: c, repository: e.Name, rules: of, dry: dry, report: report, now: c.opt.Now()}
		if err := r.run(ctx); err != nil {
			return fmt.Errorf("retention in %s: %w", e.Name, err)
		}
	}
	return nil
}

// retainer applies retention rules to a repository.
type retainer struct {
	*Collector
	repository string
	rules      []*policy.Retention
	dry        bool
	report     func(Expired)
	now        time.Time
	pulled     *store.List
}

func (r *retainer) run(ctx context.Context) (err error) {
	if r.pulled, err = r.records.List(ctx, db.PulledList(r.repository)); err != nil {
		return err
	}
	expired, err := r.expiredTags(ctx)
	if err != nil {
		return err
	}
	byDigest := make(map[digest.Digest][]Expired)
	for _, e := range expired {
		byDigest[e.Digest] = append(byDigest[e.Digest], e)
	}
	for _, e := range expired { // oldest first, with all expired tags of its manifest
		tags := byDigest[e.Digest]
		if delete(byDigest, e.Digest); len(tags) == 0 {
			continue
		}
		if err := r.expire(ctx, e.Digest, tags); err != nil {
			return err
		}
	}
	return r.deleteUntagged(ctx)
}

// expiredTags returns the tags that no rule keeps, oldest first. It spares
// immutable tags, and those attached to an image by their name. An undeleted tag is as
// old as before, so that newer ones do not go in its place, but stays for the grace
// period.
func (r *retainer) expiredTags(ctx context.Context) (expired []Expired, err error) {
	list, err := r.records.List(ctx, db.TagsList(r.repository))
	if err != nil {
		return nil, err
	}
	var tags []policy.Tag
	for e := range list.All() {
		if images.AttachedTo(e.Name) == "" && r.CheckDeletable(r.repository, e.Name) == nil {
			tags = append(tags, policy.Tag{Name: e.Name, Pushed: db.TagSet(e)})
		}
	}
	for _, e := range policy.Expire(r.rules, tags, r.now) {
		t, err := r.ReadTag(ctx, r.repository, e.Name)
		if err != nil {
			return nil, err
		}
		if t.Digest == "" || t.Set.After(e.Pushed) && r.now.Sub(t.Set) < r.opt.Grace { // undeleted, or changed since
			continue
		}
		if e.Pulled > 0 {
			kept, err := r.pulledWithin(ctx, t.Digest, e.Pulled)
			if err != nil {
				return nil, err
			}
			if kept {
				continue
			}
		}
		expired = append(expired, Expired{Repository: r.repository, Tag: e.Name, Digest: t.Digest, Rule: e.Rule, Why: e.Why})
	}
	return expired, nil
}

// pulledWithin reports whether a manifest or one of its children was pulled
// within a duration. Pulls are recorded with a precision of a day.
func (r *retainer) pulledWithin(ctx context.Context, d digest.Digest, within time.Duration) (bool, error) {
	lately := func(d digest.Digest) bool {
		e, ok := r.pulled.Get(db.PackDigest(d))
		return ok && r.now.Sub(e.Timestamp.Time()) < within+db.PulledPrecision
	}
	if lately(d) {
		return true, nil
	}
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil || !db.Alive(rec) {
		return false, err
	}
	doc, err := r.Document(ctx, d, rec)
	if err != nil {
		return false, err
	}
	for _, c := range doc.References {
		if c.Child && lately(c.Digest) {
			return true, nil
		}
	}
	return false, nil
}

// ruleActor is the user in the history of what a rule deletes.
func ruleActor(name string) string { return "(rule " + name + ")" }

// expire deletes tags together with their manifest or, if another tag or an index
// needs it, alone.
func (r *retainer) expire(ctx context.Context, d digest.Digest, tags []Expired) error {
	for _, e := range tags {
		r.report(e)
	}
	if r.dry {
		return nil
	}
	expiring := make(map[string]bool, len(tags))
	for _, e := range tags {
		expiring[e.Tag] = true
	}
	by := tags[0].User()
	deleted, err := r.deleteUnlessUsed(ctx, d, by, func(tag string) bool { return expiring[tag] })
	if err != nil || deleted {
		return err
	}
	for _, e := range tags {
		t, err := r.ReadTag(ctx, r.repository, e.Tag)
		if err != nil {
			return err
		}
		if t.Digest != d {
			continue // it has changed since
		}
		if err := r.ScheduleChecks(ctx, r.records.Now(), db.Check{Kind: db.CheckManifest, Repository: r.repository, Digest: d}); err != nil {
			return err
		}
		if err := r.images.Untag(ctx, r.repository, t, db.TagChange{By: by}, t.Record.Timestamp.Step(db.StepUntagged)); err != nil {
			return err
		}
	}
	return nil
}

// deleteUnlessUsed deletes a manifest unless an index, or a tag that is not
// expiring, refers to it.
func (r *retainer) deleteUnlessUsed(ctx context.Context, d digest.Digest, by string, expiring func(tag string) bool) (deleted bool, err error) {
	ctx, cancel := r.Detach(ctx)
	defer cancel()
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil || !db.Alive(rec) {
		return false, err
	}
	err = r.images.DeleteUnless(ctx, r.repository, d, rec, by, func(tag string) error {
		if expiring(tag) {
			return r.CheckDeletable(r.repository, tag)
		}
		return &images.InUseError{Digest: d, User: tag}
	})
	var used *images.InUseError
	var held *db.PolicyError
	if errors.As(err, &used) || errors.As(err, &held) || errors.Is(err, db.ErrConflict) { // needed, protected, or pushed again
		return false, nil
	}
	return err == nil, err
}

// deleteUntagged deletes manifests that have been untagged for too long.
// Referrers live as long as their subject.
func (r *retainer) deleteUntagged(ctx context.Context) error {
	rule := policy.Untagged(r.rules)
	if rule == nil {
		return nil
	}
	list, err := r.records.List(ctx, db.ManifestsList(r.repository))
	if err != nil {
		return err
	}
	for e := range list.All() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil || r.now.Sub(e.Timestamp.Time()) < rule.Untagged {
			continue
		}
		since, err := r.untaggedSince(ctx, d)
		if err != nil {
			return err
		}
		if since.IsZero() || r.now.Sub(since) < rule.Untagged {
			continue
		}
		if !r.dry {
			deleted, err := r.deleteUnlessUsed(ctx, d, ruleActor(rule.Name), func(string) bool { return false })
			if err != nil {
				return err
			}
			if !deleted {
				continue
			}
		}
		r.report(Expired{Repository: r.repository, Digest: d, Rule: rule.Name,
			Why: fmt.Sprintf("untagged for %s, limit %s", policy.Days(r.now.Sub(since)), policy.Days(rule.Untagged))})
	}
	return nil
}

// untaggedSince returns since when nothing has referred to a manifest or pulled
// it; zero if something refers to it.
func (r *retainer) untaggedSince(ctx context.Context, d digest.Digest) (since time.Time, err error) {
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil || !db.Alive(rec) {
		return since, err
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil || m.Subject != "" {
		return since, err
	}
	u, err := r.ManifestUses(ctx, r.repository, d)
	if err != nil || u.Current != "" || u.Pending != "" {
		return since, err
	}
	at := m.Pushed
	later := func(t time.Time) {
		if t.After(at) {
			at = t
		}
	}
	later(rec.Mtime.Time()) // it may have been undeleted
	if e, ok := r.pulled.Get(db.PackDigest(d)); ok {
		later(e.Timestamp.Time().Add(db.PulledPrecision))
	}
	tags, err := r.TagsEverSet(ctx, r.repository, d)
	if err != nil {
		return since, err
	}
	for _, name := range tags {
		t, err := r.ReadTag(ctx, r.repository, name)
		if err != nil || t.Digest == d {
			return since, err
		}
		later(t.Set)
	}
	return at, nil
}
