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

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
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
)

// retentionHistory is a registry with a reference model of the guarantees in
// docs/reference/retention.md.
type retentionHistory struct {
	*imagestest.Registry
	rand  *rand.Rand
	bug   retentionBug
	rules []policy.Retention

	tags     map[string]modelTag
	children map[digest.Digest]digest.Digest // the child of each index
	pulled   map[digest.Digest]time.Time
	running  *runningModel // nil if nothing is reported
}

type modelTag struct {
	image            *db.Manifest
	seed             uint64
	pushed, restored time.Time
}

const immutableTag = "a0"

func newRetentionHistory(t *testing.T, seed uint64, bug retentionBug) *retentionHistory {
	groups := imagestest.NewMemStore(1)
	if seed%4 == 0 {
		groups = imagestest.NewMemStore(1, 2, 3)
	}
	h := &retentionHistory{
		Registry: imagestest.NewRegistry(t, groups), rand: rand.New(rand.NewPCG(seed, 0)), bug: bug,
		tags: map[string]modelTag{}, children: map[digest.Digest]digest.Digest{}, pulled: map[digest.Digest]time.Time{},
	}
	var configured []policy.Retention
	for i := range 1 + h.rand.IntN(2) {
		rule := policy.Retention{Name: fmt.Sprint("rule", i), Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{[]string{"*", "a*"}[i]}}
		for !rule.OfTags() {
			rule.Newest = h.rand.IntN(2) * (1 + h.rand.IntN(3))
			rule.Pushed = time.Duration(h.rand.IntN(2)*(1+h.rand.IntN(3))) * imagestest.Day
			rule.Pulled = time.Duration(h.rand.IntN(2)*(2+h.rand.IntN(3))) * imagestest.Day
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

// push points a tag at one of a few images. A third of these images are indexes.
func (h *retentionHistory) push(name string, seed uint64) {
	old, exists := h.tags[name]
	image := old.image
	switch {
	case exists && name == immutableTag && old.seed != seed:
		return
	case exists && old.seed == seed && h.bug == ignoresRepush:
	case seed%3 == 0:
		child := imagestest.PutImage(h.T, h.Store, "r", seed)
		image = imagestest.PutIndex(h.T, h.Store, "r", name, child)
		h.children[image.Digest] = child.Digest
	default:
		image = imagestest.PutImage(h.T, h.Store, "r", seed, name)
	}
	h.tags[name] = modelTag{image: image, seed: seed, pushed: h.Now}
	h.running.pushed(name, image)
}

// step performs a random operation, and returns an error if a guarantee is violated.
func (h *retentionHistory) step() error {
	h.Advance(time.Second)
	name := fmt.Sprintf("%c%d", 'a'+h.rand.IntN(2), h.rand.IntN(3))
	tag, exists := h.tags[name]
	switch op := h.rand.IntN(12); {
	case op < 2:
		h.Advance(time.Duration(h.rand.IntN(60)) * time.Hour)
	case op < 4:
		return h.collect()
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
		require.NoError(h.T, h.DeleteTag(h.T.Context(), "r", name, "anna"))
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
	return nil
}

func (h *retentionHistory) digestOf(name string) digest.Digest {
	t, err := h.DB().ReadTag(h.T.Context(), "r", name)
	require.NoError(h.T, err)
	return t.Digest
}

// keeps reports whether the rules keep a tag, assuming that a pull protects the tag for some extra
// time.
func (h *retentionHistory) keeps(name string, extra time.Duration) bool {
	tag := h.tags[name]
	if name == immutableTag || h.running.keeps(tag.image, extra > 0) || h.Now.Sub(tag.restored) < h.DB().Options().Grace {
		return true
	}
	for _, rule := range h.rules {
		matches := func(name string) bool {
			return name != immutableTag && strings.HasPrefix(name, strings.TrimSuffix(rule.Tags[0], "*"))
		}
		newer := 0
		for other, t := range h.tags {
			if matches(other) && t.pushed.After(tag.pushed) {
				newer++
			}
		}
		age := h.Now.Sub(tag.pushed)
		pulled := rule.Pulled > 0 && h.Now.Sub(h.pulled[tag.image.Digest]) < rule.Pulled+extra
		if matches(name) && (newer < rule.Newest || age < rule.Pushed || age < rule.Pulled || pulled) {
			return true
		}
	}
	return false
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
		case !gone && !h.keeps(name, db.PulledPrecision):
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
		if h.rand.IntN(3) == 0 {
			if err := h.restore(name, tag); err != nil {
				return err
			}
		}
	}
	for _, name := range deleted { // restoring an image also restores its other tags
		if _, known := h.tags[name]; !known && h.digestOf(name) != "" {
			require.NoError(h.T, h.DeleteTag(h.T.Context(), "r", name, "anna"))
		}
	}
	for _, tag := range h.tags {
		m, err := h.Manifest(h.T.Context(), "r", tag.image.Digest)
		require.NoError(h.T, err)
		imagestest.RequireComplete(h.T, h.Store, "r", m)
	}
	return nil
}

// retentionViolation runs random histories, and returns the first violation.
func retentionViolation(t *testing.T, bug retentionBug) error {
	for seed := range uint64(24) {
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
	require.NoError(t, retentionViolation(t, noBug))
}

func TestRetentionModelFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for _, bug := range []retentionBug{ignoresRepush, ignoresChildPulls, ignoresPushes, countsDigestTags, destroysExpired, keepsTooMany} {
		require.Error(t, retentionViolation(t, bug), bug)
	}
}
