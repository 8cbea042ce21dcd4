package gc_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// retentionBug is a planted bug. The test drives the registry so that the registry behaves as if it
// had the bug.
type retentionBug string

const (
	noBug             retentionBug = ""
	ignoresRepush     retentionBug = "a push of the same image does not renew the tag"
	ignoresChildPulls retentionBug = "a pull of a platform does not count for its index"
	ignoresPushes     retentionBug = "pulled ignores pushes"
	countsDigestTags  retentionBug = "digest tags count towards newest"
	destroysExpired   retentionBug = "--now destroys expired images"
	keepsTooMany      retentionBug = "newest keeps one tag too many"
	ignoresPromotion  retentionBug = "the time before a promotion counts as time without pulls"
	countsCaches      retentionBug = "a build cache takes an image's place"
)

// retentionHistory is a registry with a reference model of the guarantees in
// docs/reference/retention.md.
type retentionHistory struct {
	*imagestest.Registry
	rand         *rand.Rand
	bug          retentionBug
	rules        []policy.Retention
	isMixed      bool // see firstMixedSeed
	hasDatedTags bool // see firstDatedSeed

	backup  map[digest.Digest][]byte // nil in a history without imports
	expired map[string]modelTag      // the tags whose last change is their deletion by a rule

	tags     map[string]modelTag
	children map[digest.Digest]digest.Digest // the child of each index
	pulled   map[digest.Digest]time.Time
	promoted time.Time
	running  *runningModel // nil if nothing is reported
}

type modelTag struct {
	image            *db.Manifest
	seed             uint64
	isCache          bool
	pushed, restored time.Time
	returned         time.Time // when an import brought the expired tag back
	rank             time.Time // the original push of a dated tag
}

func (t modelTag) ranked() time.Time { return cmp.Or(t.rank, t.pushed) }

const (
	immutableTag = "a0"
	// Promotions and caches keep so many tags that they would hide other bugs, so only the
	// histories from this seed on have them.
	firstMixedSeed = 24
	// The histories from this seed on also have imports.
	firstImportSeed = firstMixedSeed + 16
	// From this seed on, the sources of most imports know when a tag was pushed.
	firstDatedSeed = firstImportSeed + 24
)

func newRetentionHistory(t *testing.T, seed uint64, bug retentionBug) *retentionHistory {
	groups := imagestest.NewMemStore(1)
	if seed%4 == 0 {
		groups = imagestest.NewMemStore(1, 2, 3)
	}
	h := &retentionHistory{
		Registry: imagestest.NewRegistry(t, groups), rand: rand.New(rand.NewPCG(seed, 0)), bug: bug, isMixed: seed >= firstMixedSeed,
		tags: map[string]modelTag{}, children: map[digest.Digest]digest.Digest{}, pulled: map[digest.Digest]time.Time{},
	}
	h.expired = make(map[string]modelTag)
	h.hasDatedTags = seed >= firstDatedSeed
	if seed >= firstImportSeed {
		h.backup = make(map[digest.Digest][]byte)
	}
	var configured []policy.Retention
	for i := range 1 + h.rand.IntN(2) {
		rule := policy.Retention{Name: fmt.Sprint("rule", i), Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{[]string{"*", "a*"}[i]}}
		for !rule.OfTags() {
			rule.Newest = h.rand.IntN(2) * (1 + h.rand.IntN(3))
			rule.Pushed = time.Duration(h.rand.IntN(2)*(1+h.rand.IntN(3))) * imagestest.Day
			rule.Pulled = time.Duration(h.rand.IntN(2)*(2+h.rand.IntN(3))) * imagestest.Day
		}
		if h.isMixed && seed%2 == 1 {
			rule.Newest, rule.NewestImages = rule.NewestImages, rule.Newest
		}
		rule.Untagged = time.Duration(h.rand.IntN(2)) * imagestest.Day
		h.rules = append(h.rules, rule)
		if bug == keepsTooMany {
			rule.Newest++
		}
		if bug == ignoresPushes && rule.Pulled > 0 {
			rule.Pulled, rule.Pushed = 0, max(rule.Pushed, time.Nanosecond)
		}
		configured = append(configured, rule)
	}
	h.SetRules(&policy.Rules{
		Retention: configured,
		Immutable: []policy.Immutable{{Name: "release", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{immutableTag}}},
	})
	return h
}

// push points a tag at one of a few images. Some are indexes, and some are build caches.
func (h *retentionHistory) push(name string, seed uint64) {
	old, exists := h.tags[name]
	image := old.image
	isCache := h.isMixed && seed%3 == 1
	switch {
	case exists && name == immutableTag && old.seed != seed:
		return
	case exists && old.seed == seed && h.bug == ignoresRepush:
	case isCache && h.bug != countsCaches:
		image = imagestest.PutCache(h.T, h.Store, "r", seed, name)
	case seed%3 == 0:
		child := imagestest.PutImage(h.T, h.Store, "r", seed)
		image = imagestest.PutIndex(h.T, h.Store, "r", name, child)
		h.children[image.Digest] = child.Digest
	default:
		image = imagestest.PutImage(h.T, h.Store, "r", seed, name)
	}
	h.tags[name] = modelTag{image: image, seed: seed, isCache: isCache, pushed: h.Now}
	h.running.pushed(name, image)
	delete(h.expired, name)
	if h.backup != nil {
		h.save(image.Digest)
	}
}

// step performs a random operation, and returns an error if a guarantee is violated.
func (h *retentionHistory) step() error {
	h.Advance(time.Second)
	name := fmt.Sprintf("%c%d", 'a'+h.rand.IntN(2), h.rand.IntN(3))
	tag, exists := h.tags[name]
	switch op := h.rand.IntN(12); {
	case h.isMixed && h.rand.IntN(15) == 0: // a failback, and the next failover
		h.promoted = h.Now
		if h.bug != ignoresPromotion {
			imagestest.SetPromoted(h.T, h.Store, "r", true)
		}
	case op < 2:
		h.Advance(time.Duration(h.rand.IntN(60)) * time.Hour)
	case op < 4:
		return h.collect()
	case !exists && h.backup != nil && len(h.tags) > 0 && h.rand.IntN(3) > 0:
		h.importTag(name)
	case op < 6 || !exists:
		h.push(name, uint64(h.rand.IntN(9)))
	case op < 8:
		h.push(name, tag.seed)
	case op < 10:
		d := cmp.Or(h.children[tag.image.Digest], tag.image.Digest)
		if h.pulled[tag.image.Digest] = h.Now; h.bug != ignoresChildPulls || d == tag.image.Digest {
			h.Pulled("r", d)
			require.NoError(h.T, h.StorePulls(h.T.Context()))
		}
	case op < 11: // simulate "cosign copy"
		attached := images.DigestTag(tag.image.Digest)
		if h.bug == countsDigestTags {
			attached = attached[:20]
		}
		h.Put("r", tag.image.Content, attached)
		imagestest.Sign(h.T, h.Store, "r", tag.image, ".sig", 100+tag.seed)
	case name != immutableTag:
		require.NoError(h.T, imagestest.DeleteTag(h.T.Context(), h, "r", name, "anna"))
		h.Advance(time.Second)
		return h.restore(name, tag)
	}
	return nil
}

func (h *retentionHistory) restore(name string, tag modelTag) error {
	if _, err := h.Undelete(h.T.Context(), images.Undelete{Repository: "r", Tag: name, IfDeleted: true}); err != nil && h.digestOf(name) == "" {
		return fmt.Errorf("%s cannot be restored: %w", name, err)
	}
	tag.restored = h.Now
	h.tags[name] = tag
	delete(h.expired, name)
	return nil
}

func (h *retentionHistory) digestOf(name string) digest.Digest {
	t, err := h.DB().ReadTag(h.T.Context(), "r", name)
	require.NoError(h.T, err)
	return t.Digest
}

// keeps reports whether the rules keep a tag, assuming that a pull protects the tag for some extra
// time. It ignores promotions, and ranks caches like images, as b70114d6 did.
func (h *retentionHistory) keeps(name string, extra time.Duration) bool {
	tag := h.tags[name]
	if name == immutableTag || h.running.keeps(tag.image, extra > 0) || h.Now.Sub(tag.restored) < h.DB().Options().Grace {
		return true
	}
	for _, rule := range h.rules {
		age := min(h.Now.Sub(tag.pushed), h.Now.Sub(tag.returned))
		pulled := rule.Pulled > 0 && h.Now.Sub(h.pulled[tag.image.Digest]) < rule.Pulled+extra
		if modelMatches(rule, name) && (isNewest(rule, h.tags, name) || age < rule.Pushed || age < rule.Pulled || pulled) {
			return true
		}
	}
	return false
}

// spares reports whether a tag stays because of a promotion, or as one of the newest releases.
func (h *retentionHistory) spares(name string) bool {
	releases := maps.Clone(h.tags)
	maps.DeleteFunc(releases, func(_ string, t modelTag) bool { return t.isCache })
	return slices.ContainsFunc(h.rules, func(rule policy.Retention) bool {
		isNewestRelease := !h.tags[name].isCache && isNewest(rule, releases, name)
		return modelMatches(rule, name) && (isNewestRelease || h.Now.Sub(h.promoted) < rule.Pulled)
	})
}

func modelMatches(rule policy.Retention, name string) bool {
	return name != immutableTag && strings.HasPrefix(name, strings.TrimSuffix(rule.Tags[0], "*"))
}

// isNewest reports whether "newest" or "newestimages" keeps one of the given tags.
func isNewest(rule policy.Retention, tags map[string]modelTag, name string) bool {
	newerTags, newerImages := 0, 0
	imagePushed := make(map[digest.Digest]time.Time)
	for other, t := range tags {
		if !modelMatches(rule, other) {
			continue
		}
		if t.ranked().After(tags[name].ranked()) {
			newerTags++
		}
		if t.ranked().After(imagePushed[t.image.Digest]) {
			imagePushed[t.image.Digest] = t.ranked()
		}
	}
	for _, pushed := range imagePushed {
		if pushed.After(imagePushed[tags[name].image.Digest]) {
			newerImages++
		}
	}
	return newerTags < rule.Newest || newerImages < rule.NewestImages
}

// collect does the same work as the command "garbage-collect --now", and compares the result with
// the model.
func (h *retentionHistory) collect() error {
	c := gc.New(h.Store, gc.Options{})
	reported := map[string]bool{}
	require.NoError(h.T, c.ApplyRetention(h.T.Context(), false, func(e gc.Expired) { reported[e.Tag] = true }))
	_, err := c.Run(h.T.Context(), gc.RunOptions{Now: true, IncludeExpired: h.bug == destroysExpired})
	require.NoError(h.T, err)

	var deleted []string
	for _, name := range slices.Sorted(maps.Keys(h.tags)) {
		gone := h.digestOf(name) == ""
		switch {
		case gone && h.keeps(name, 0):
			return fmt.Errorf("%s was deleted although a rule keeps it", name)
		case gone && h.spares(name):
			return fmt.Errorf("%s was deleted despite a promotion, or in place of a cache", name)
		case !gone && !h.keeps(name, db.PulledPrecision) && !h.spares(name):
			return fmt.Errorf("%s stays although no rule keeps it", name)
		case gone != reported[name]:
			return fmt.Errorf("%s: deleted is %t, but reported is %t", name, gone, reported[name])
		case gone:
			deleted = append(deleted, name)
		}
	}
	for _, name := range deleted {
		tag := h.tags[name]
		delete(h.tags, name)
		h.expired[name] = tag
		if h.rand.IntN(3) == 0 {
			if err := h.restore(name, tag); err != nil {
				return err
			}
		}
	}
	for _, name := range deleted { // restoring an image also restores its other tags
		if _, known := h.tags[name]; !known && h.digestOf(name) != "" {
			require.NoError(h.T, imagestest.DeleteTag(h.T.Context(), h, "r", name, "anna"))
			delete(h.expired, name)
		}
	}
	for _, tag := range h.tags {
		m, err := h.Manifest(h.T.Context(), "r", tag.image.Digest)
		require.NoError(h.T, err)
		imagestest.RequireComplete(h.T, h.Store, "r", m)
	}
	return nil
}

// retentionViolation runs n random histories, and returns the first violation.
func retentionViolation(t *testing.T, bug retentionBug, firstSeed, n uint64) error {
	for seed := firstSeed; seed < firstSeed+n; seed++ {
		h := newRetentionHistory(t, seed, bug)
		for i := range 60 {
			if err := h.step(); err != nil {
				return fmt.Errorf("seed %d, step %d, rules %+v: %w", seed, i, h.rules, err)
			}
		}
	}
	return nil
}

func TestRetentionGuarantees(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for seed := range seedtest.Range(t, 0, firstDatedSeed+48) {
		require.NoError(t, retentionViolation(t, noBug, seed, 1))
	}
}

func TestRetentionModelFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for _, bug := range []retentionBug{ignoresRepush, ignoresChildPulls, ignoresPushes, countsDigestTags, destroysExpired, keepsTooMany} {
		require.Error(t, retentionViolation(t, bug, 0, firstMixedSeed+16), bug)
	}
	for _, bug := range []retentionBug{ignoresPromotion, countsCaches} {
		require.ErrorContains(t, retentionViolation(t, bug, firstMixedSeed, 16), "despite a promotion, or in place of a cache", bug)
	}
	for _, bug := range []retentionBug{ranksReturningAsNew, agesReturning} {
		require.Error(t, retentionViolation(t, bug, firstImportSeed, 24), bug)
	}
	for _, bug := range []retentionBug{ranksDatedAsNew, agesDated} {
		require.Error(t, retentionViolation(t, bug, firstDatedSeed, 48), bug)
	}
}
