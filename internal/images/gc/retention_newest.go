package gc

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// standing says how an image counts towards the newest releases.
type standing int

const (
	notRelease standing = iota
	release
	// An unreadable image may be a release or a cache, so it stays, but takes no place.
	unreadable
)

// spareNewestReleases ranks the tags again without the auxiliary ones, and removes those from
// expired that "newest" or "newestimages" then keeps. Caches thus keep the places that
// policy.Expire gives them, but displace no release.
func (r *retainer) spareNewestReleases(ctx context.Context, tags []policy.Tag, expired []policy.Expired) ([]policy.Expired, error) {
	if len(expired) == 0 {
		return nil, nil
	}
	ranking := releaseRanking{retainer: r, standings: make(map[string]standing), kept: make(map[string]bool)}
	newest := policy.NewestFirst(tags)
	for _, rule := range r.rules {
		if err := ranking.keepNewest(ctx, rule, newest); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(expired, func(e policy.Expired) bool { return ranking.kept[e.Name] }), nil
}

// releaseRanking finds the newest releases of a repository.
type releaseRanking struct {
	*retainer
	standings map[string]standing // by image
	kept      map[string]bool     // by tag
}

// keepNewest marks the tags that one rule keeps. It reads images only until all places are taken.
func (r releaseRanking) keepNewest(ctx context.Context, rule *policy.Retention, newest []policy.Tag) error {
	tagCount := 0
	keptImages := make(map[string]bool)
	for _, t := range newest {
		fitsAsImage := keptImages[t.Image] || len(keptImages) < rule.NewestImages
		fits := tagCount < rule.Newest || fitsAsImage
		if !fits || !rule.AppliesTo(t.Name) {
			continue
		}
		s, isKnown := r.standings[t.Image]
		if !isKnown {
			var err error
			if s, err = r.readStanding(ctx, digest.Digest(t.Image)); err != nil {
				return err
			}
			r.standings[t.Image] = s
		}
		r.kept[t.Name] = s != notRelease
		if s != release || t.IsMisdated {
			continue
		}
		tagCount++
		if fitsAsImage {
			keptImages[t.Image] = true
		}
	}
	return nil
}

func (r *retainer) readStanding(ctx context.Context, d digest.Digest) (standing, error) {
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	switch {
	case err != nil:
		return unreadable, err
	case db.Damaged(rec):
		return unreadable, nil
	case !db.Visible(rec):
		return notRelease, nil
	}
	doc, err := r.db.Document(ctx, d, rec)
	if kv.IsUnreadable(err) || images.IsLost(err) {
		return unreadable, nil
	}
	if err != nil {
		return unreadable, err
	}
	traits := label.TraitsOf(doc)
	role := traits.Role(func() (map[string]string, error) { return r.configLabels(ctx, r.repository, traits.Config) })
	switch {
	case role == label.Auxiliary:
		return notRelease, nil
	case role == label.Undecided && traits.Label == label.Image:
		return unreadable, nil
	}
	return release, nil
}
