package search

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	rescanInterval = 24 * time.Hour
	// retryInterval is how soon a failed scan is retried if the image was pushed less than
	// rescanInterval ago. The retry is early because a pull rule may block the image until it has a
	// result.
	retryInterval = time.Hour
	// minCopyAge is how old a copy's scan must be for the copy to join the rescan of its digest.
	minCopyAge = time.Hour
	// activePeriod is how long an image keeps being rescanned daily after its last push or pull.
	activePeriod = 30 * 24 * time.Hour
)

// DueImages describes up to 100 images that need a scan, with the most urgent first.
type DueImages struct {
	Images       []DueImage `json:"images"`
	Count        int        `json:"count"`        // the number of all due images
	Rescans      int        `json:"rescans"`      // the number of images at the end of the list that have had a scan before
	Repositories int        `json:"repositories"` // the number of repositories that the user may scan
	// The number of those repositories that are not indexed yet.
	PendingRepositories int `json:"pending_repositories"`
}

// DueImage describes a platform image that needs a scan.
type DueImage struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
}

// Due returns up to limit images that need a scan, from the repositories for which visible returns
// true. Images that were never scanned come first, ordered by their urgency. They are followed by
// the images whose last attempt is oldest. Options.Handouts changes the order among equals.
//
// An image that has had a scan attempt is due again:
//
//   - Daily, while the image or an image index that lists it is in use. "In use" means running, or
//     pushed or pulled in the last 30 days.
//   - At least daily, if its last scan failed.
//   - Before its result becomes too old for a pull rule (see expiresSoon).
//   - When its last attempt is older than maxAge, unless maxAge is zero.
//   - When its last attempt succeeded, but the result's scan.Report.VEX differs from vex.
//   - When a copy of it needs a rescan, and it is in use and was last scanned over an hour ago. It
//     then directly follows that copy, so that the two share one scan from now on.
func (x *Index) Due(ctx context.Context, visible func(repository string) bool, maxAge time.Duration, vex string, limit int) (*DueImages, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	held, err := x.opt.Held(ctx)
	if err != nil {
		return nil, err
	}
	now := x.now()
	var due []candidate
	var joiners []found
	err = x.eachImage(ctx, v, func(f found, used activity) {
		switch m := f.manifest; {
		case m.isDue(now, maxAge, used) || x.expiresSoon(f, now) || m.scan.hasOtherVEX(vex):
			due = append(due, candidate{f, x.urgencyOf(f, used, held)})
		case now.Sub(m.scan.attempted.Time()) > minCopyAge && m.isInUse(now, used):
			joiners = append(joiners, f)
		}
	})
	if err != nil {
		return nil, err
	}
	// Only these few images are judged, because that may read their manifests and configurations.
	due = slices.DeleteFunc(due, func(c candidate) bool { return x.isBlocked(ctx, c.found) })
	isDue := make(map[digest.Digest]bool, len(due))
	for _, c := range due {
		isDue[c.manifest.digest] = true
	}
	joiners = slices.DeleteFunc(joiners, func(f found) bool { return !isDue[f.manifest.digest] || x.isBlocked(ctx, f) })
	slices.SortFunc(due, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.manifest.scan.attempted, b.manifest.scan.attempted), cmp.Compare(a.urgency, b.urgency), cmp.Compare(b.manifest.pushed, a.manifest.pushed))
	})
	offers := groupCopies(due, joiners)
	x.opt.Handouts.HandOut(offers)
	result := &DueImages{Images: []DueImage{}, Repositories: v.visible, PendingRepositories: v.pending}
	for _, o := range offers {
		result.Count += len(o.Copies)
		// Copies that did not fit would no longer be due after the scan of the others.
		if result.Count <= limit || len(result.Images) == 0 {
			listed := o.Copies[:min(len(o.Copies), limit)]
			result.Images = append(result.Images, listed...)
			if o.Rank == int(rescan) {
				result.Rescans += len(listed)
			}
		}
	}
	return result, nil
}

type candidate struct {
	found
	urgency urgency
}

func (f found) dueImage() DueImage { return DueImage{f.repository.name, f.manifest.digest} }

// groupCopies returns an offer for each image that was never scanned, and one for each digest that
// needs a rescan. Joiners are the images that need none yet, but may share one.
func groupCopies(due []candidate, joiners []found) (offers []Offer) {
	positions := make(map[digest.Digest]int)
	// The frequent retries of a failed scan must not cause rescans of its copies.
	isJoinable := make(map[digest.Digest]bool)
	for _, c := range due {
		d := c.manifest.digest
		i, exists := positions[d]
		if !exists {
			i = len(offers)
			offers = append(offers, Offer{Rank: int(c.urgency)})
		}
		offers[i].Copies = append(offers[i].Copies, c.dueImage())
		if c.urgency == rescan {
			positions[d] = i
			isJoinable[d] = isJoinable[d] || !c.manifest.scan.failed
		}
	}
	for _, f := range joiners {
		if d := f.manifest.digest; isJoinable[d] {
			offers[positions[d]].Copies = append(offers[positions[d]].Copies, f.dueImage())
		}
	}
	return offers
}

// urgency orders the due images. In each pair, pushed images come first, so that anonymous pulls
// through the cache cannot starve production.
type urgency int

const (
	heldPushed urgency = iota
	heldCached
	usedPushed
	usedCached
	unusedPushed
	unusedCached
	rescan
)

func (x *Index) urgencyOf(f found, used activity, held map[DueImage]bool) urgency {
	m := f.manifest
	if m.scan.attempted != 0 {
		return rescan
	}
	isUsed := func(m *manifest) bool { return used.runs(m) || used.pulled.Has(db.PackDigest(m.digest)) }
	pushed, cached := unusedPushed, unusedCached
	switch {
	case held[f.dueImage()]:
		pushed, cached = heldPushed, heldCached
	case isUsed(m) || slices.ContainsFunc(m.parents, isUsed):
		pushed, cached = usedPushed, usedCached
	}
	if x.opt.Mirrored(f.repository.name) {
		return cached
	}
	return pushed
}

// activity says which images of a repository are in use.
type activity struct {
	repository string
	pulled     *store.List
	running    *running.List
}

// runs reports whether a manifest's digest or one of its tags is in a list of running images.
func (a activity) runs(m *manifest) bool {
	return a.running.Protects(a.repository, string(m.digest)) || slices.ContainsFunc(m.tags, func(t *tag) bool { return a.running.Protects(a.repository, t.name) })
}

// eachImage calls f for each single-platform container image in the view v. It also passes f the
// activity of the image's repository.
func (x *Index) eachImage(ctx context.Context, v *view, f func(image found, used activity)) error {
	environments, err := running.Read(ctx, x.images)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(v.repositories, listBatch) {
		keys := make([]string, len(batch))
		for i, r := range batch {
			keys[i] = db.PulledList(r.name)
		}
		pulled, err := x.records.ListAll(ctx, keys...)
		if err != nil {
			return err
		}
		for i, r := range batch {
			for j := range r.manifests {
				m := &r.manifests[j]
				if m.isImage {
					f(found{repository: r, manifest: m}, activity{r.name, pulled[i], environments})
				}
			}
		}
	}
	return nil
}

// isBlocked reports whether a block refuses an image, which no scanner can then pull.
func (x *Index) isBlocked(ctx context.Context, f found) bool {
	place := denylist.Place{Repository: f.repository.name, IsCached: x.opt.Mirrored(f.repository.name)}
	block, _ := x.images.Judge(x.images.Denylist(ctx)).OfDigest(ctx, place, f.manifest.digest) // The scanner's pull decides then.
	return block != nil
}

// expiresSoon reports whether an image needs a rescan before its scan result becomes too old for a
// pull rule. That is the case if the last attempt is older than both rescanInterval and half the
// maximum scan age that the rules allow. Such an image is rescanned even if it is not in use,
// because the rule would otherwise refuse its next pull.
func (x *Index) expiresSoon(f found, now time.Time) bool {
	waited := now.Sub(f.manifest.scan.attempted.Time())
	if waited <= rescanInterval {
		return false
	}
	limit := x.images.Rules().MaxScanAge(f.repository.name)
	return limit != 0 && waited > limit/2
}

// hasOtherVEX reports whether the last attempt succeeded with other VEX documents. A failed scan
// keeps its own schedule, because it would otherwise be repeated without a pause.
func (s *scanState) hasOtherVEX(vex string) bool {
	return s.succeeded != 0 && !s.failed && s.vex.Value() != vex
}

func (m *manifest) isDue(now time.Time, maxAge time.Duration, used activity) bool {
	age := func(ts format.Timestamp) time.Duration { return now.Sub(ts.Time()) }
	waited := age(m.scan.attempted)
	switch {
	case m.scan.attempted == 0, maxAge > 0 && waited > maxAge:
		return true
	case m.scan.failed, m.scan.succeeded == 0:
		return waited > rescanInterval || waited > retryInterval && age(m.version) < rescanInterval
	}
	return waited > rescanInterval && m.isInUse(now, used)
}

func (m *manifest) isInUse(now time.Time, used activity) bool {
	age := func(ts format.Timestamp) time.Duration { return now.Sub(ts.Time()) }
	// An image also counts as in use if a multi-platform index that lists it is pulled, because a
	// client that already has the image requests only that index.
	isActive := func(m *manifest) bool {
		last, _ := used.pulled.Get(db.PackDigest(m.digest))
		return age(max(m.version, last.Timestamp)) < activePeriod || slices.ContainsFunc(m.tags, func(t *tag) bool { return age(t.version) < activePeriod })
	}
	return isActive(m) || slices.ContainsFunc(m.parents, isActive) || used.runs(m) || slices.ContainsFunc(m.parents, used.runs)
}
