package imageadmin

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Restoration is what "undelete" reports in JSON.
type Restoration struct {
	DryRun    bool            `json:"dry_run"`
	Reference string          `json:"reference"`
	Manifests []digest.Digest `json:"manifests"` // restored manifests, including children and referrers
	Tags      []string        `json:"tags"`      // restored tags
	// The image that the tag now points to.
	Digest   digest.Digest `json:"digest,omitempty"`   // the manifest that the requested tag now points to
	Previous digest.Digest `json:"previous,omitempty"` // the image from which the tag has moved back
	// Until is the time at which the first of the restored manifests would have become impossible
	// to restore, had it stayed deleted.
	Until     *time.Time      `json:"until" jsonschema:"nullable"`
	MayExpire []string        `json:"may_expire,omitempty"` // the restored tags that a retention rule matches
	Blocked   []digest.Digest `json:"blocked,omitempty"`    // the manifests of a repository that were skipped, because they are blocked
}

// Undelete calls Restore, and describes the result. The digest may be abbreviated.
func (o Operator) Undelete(ctx context.Context, image images.ImageRef, dryRun bool) (report *Restoration, err error) {
	err = o.WithDryRun(dryRun, func(o Operator) (err error) {
		report, err = o.undelete(ctx, image, dryRun)
		return err
	})
	return report, err
}

func (o Operator) undelete(ctx context.Context, image images.ImageRef, dryRun bool) (_ *Restoration, err error) {
	if image.Digest, err = o.expandFromHistory(ctx, image); err != nil {
		return nil, err
	}
	before := o.targetOfTag(ctx, image)
	done, err := o.Restore(ctx, images.Undelete{Repository: image.Repository, Tag: image.Tag, Digest: image.Digest})
	if done.Until.Before(o.Store.Now()) {
		done.Until = time.Time{} // The image has outlasted its restore period, as a running one does.
	}
	report := &Restoration{
		DryRun: dryRun, Reference: image.String(), Until: deadline(done.Until),
		Manifests: append([]digest.Digest{}, done.Manifests...), Tags: append([]string{}, done.Tags...),
		MayExpire: o.MayExpire(ctx, image.Repository, done.Tags), Blocked: done.Blocked,
	}
	if err != nil {
		return report, err
	}
	report.Digest = o.targetOfTag(ctx, image)
	if report.Digest != before {
		report.Previous = before
	}
	return report, nil
}

// MayExpire returns those of the tags that a retention rule matches.
func (o Operator) MayExpire(ctx context.Context, repository string, tags []string) (matched []string) {
	rules := o.retentionOf(ctx, repository)
	for _, tag := range tags {
		isExempt := images.AttachedTo(tag) != "" || o.Store.Rules().ImmutableTag(repository, tag) != nil
		if !isExempt && slices.ContainsFunc(rules, func(r *policy.Retention) bool { return r.AppliesTo(tag) }) {
			matched = append(matched, tag)
		}
	}
	return matched
}

// TagRetention returns the names of the retention rules that delete tags in a repository.
func (o Operator) TagRetention(ctx context.Context, repository string) (names []string) {
	for _, rule := range o.retentionOf(ctx, repository) {
		if rule.OfTags() {
			names = append(names, rule.Name)
		}
	}
	return names
}

// Budgets returns the names of the retention rules whose budget of bytes a repository uses.
func (o Operator) Budgets(ctx context.Context, repository string) (names []string) {
	for _, rule := range o.retentionOf(ctx, repository) {
		if rule.HasBudget() {
			names = append(names, rule.Name)
		}
	}
	return names
}

func (o Operator) retentionOf(ctx context.Context, repository string) []*policy.Retention {
	rules := o.Store.Rules().Retained(repository)
	if o.OtherRetention != nil {
		rules = append(rules, o.OtherRetention(ctx, repository)...)
	}
	return rules
}

// targetOfTag returns the digest that image.Tag points to, or "" if it cannot be read.
func (o Operator) targetOfTag(ctx context.Context, image images.ImageRef) digest.Digest {
	if image.Tag == "" {
		return ""
	}
	t, err := o.Store.Tag(ctx, image.Repository, image.Tag)
	if err != nil {
		return ""
	}
	return t.Digest
}
