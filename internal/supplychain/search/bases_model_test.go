package search

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/buildtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// These are the cases in which a registry cannot know the truth. docs/reference/contents.md states
// each of them.
const (
	caseCachedSteps = "a build that has reused all steps of an image looks built on it"
	caseOwnTag      = "a build on the previous image of its own tag looks like a rebuild"
	caseForgotten   = "a deleted tag or an erased manifest takes its part of the history along"
)

// TestModelOfBases compares the answers with the record of generated builds.
func TestModelOfBases(t *testing.T) {
	longtest.Skip(t)
	seen := make(map[string]int)
	seedtest.Run(t, "seed", 1, 16, func(t *testing.T, seed uint64) {
		f := newFixture(t, Options{})
		restart := func() {
			f.Close()
			f.Index = New(f.images, f.opt)
			t.Cleanup(f.Close)
		}
		h := buildtest.New(t, seed, buildtest.Options{Store: f.images, Advance: f.advance, Restart: restart, UnevenPlatforms: true})
		defer func() {
			if t.Failed() {
				t.Log(strings.Join(h.Log, "\n"))
			}
		}()
		for round := range 4 {
			h.Play(15)
			c := &comparison{t: t, index: f.Index, History: h, visible: everything, seen: seen}
			if (seed+uint64(round))%2 == 0 {
				c.visible = h.Viewer()
			}
			c.checkAll()
		}
	})
	t.Log(seen)
	if seedtest.IsDefault() && !t.Failed() {
		for _, outcome := range []string{
			caseCachedSteps, caseOwnTag, caseForgotten, "warning", "remark", "copies", "earlier build", "deleted index", "built on a deleted image",
			"dropped layer", "equal layers", "two bases", "rebuild", "rebuild of one platform", "rebuild after several patches", "deleted base",
		} {
			require.Positive(t, seen[outcome], outcome)
		}
	}
}

// comparison checks the answers for one viewer at one time.
type comparison struct {
	*buildtest.History
	t       *testing.T
	index   *Index
	visible func(string) bool
	seen    map[string]int
	nearest map[*buildtest.Manifest][]BaseCopy // as on the image's page
	// moved holds the warnings and remarks on each image's page, which checkMovedTags has compared
	// with the record.
	moved map[*buildtest.Manifest][]MovedTag
}

func (c *comparison) checkAll() {
	_, err := c.index.view(c.t.Context(), everything) // A page notices a new copy only within a minute.
	require.NoError(c.t, err)
	c.nearest = make(map[*buildtest.Manifest][]BaseCopy)
	c.moved = make(map[*buildtest.Manifest][]MovedTag)
	for _, m := range c.Manifests {
		if c.isListable(m) {
			c.checkBases(m)
		}
	}
	for _, m := range c.Manifests {
		// The platforms of a live index are checked with it.
		isPlatform := slices.ContainsFunc(c.Manifests, func(index *buildtest.Manifest) bool {
			return index.State == buildtest.Live && len(index.Platforms) > 0 && index.Platforms[1] == m
		})
		if c.visible(m.Repository) && m.State != buildtest.Erased && !m.IsCache && !isPlatform {
			c.checkDerived(m)
		}
	}
	for _, tag := range c.Tags {
		if now := tag.Current(); now != nil && !now.IsCache && c.visible(tag.Repository) {
			c.checkRebuilds(tag, "")
			c.checkRebuilds(tag, now.Images()[0].Digest)
		}
	}
}

func (c *comparison) isListable(m *buildtest.Manifest) bool {
	return m.Image != nil && m.State == buildtest.Live && !m.IsCache && c.visible(m.Repository)
}

func (c *comparison) copiesOf(image *buildtest.Image) (copies []*buildtest.Manifest) {
	for _, m := range c.Manifests {
		if m.Image == image && c.isListable(m) {
			copies = append(copies, m)
		}
	}
	return copies
}

// tagsBeside returns the tags of the repositories that have a visible copy of an image.
func (c *comparison) tagsBeside(image *buildtest.Image) (tags []*buildtest.Tag) {
	copies := c.copiesOf(image)
	for _, t := range c.Tags {
		if slices.ContainsFunc(copies, func(m *buildtest.Manifest) bool { return m.Repository == t.Repository }) {
			tags = append(tags, t)
		}
	}
	return tags
}

// wholeHistory and keptHistory return what a tag has named. The registry must know the latter.
func wholeHistory(t *buildtest.Tag) []*buildtest.Manifest {
	return slices.DeleteFunc(slices.Clone(t.History), func(m *buildtest.Manifest) bool { return m == nil })
}

func keptHistory(t *buildtest.Tag) (kept []*buildtest.Manifest) {
	isErased := func(m *buildtest.Manifest) bool { return m.State == buildtest.Erased }
	for _, m := range t.History {
		if m == nil {
			kept = nil
		} else if !isErased(m) && !slices.ContainsFunc(m.Platforms, isErased) {
			kept = append(kept, m)
		}
	}
	return kept
}

func firstNaming(history []*buildtest.Manifest, image *buildtest.Image) int {
	return slices.IndexFunc(history, func(m *buildtest.Manifest) bool { return m.Has(image) })
}

func (c *comparison) isEarlierBuild(earlier, shown *buildtest.Image, historyOf func(*buildtest.Tag) []*buildtest.Manifest) bool {
	return slices.ContainsFunc(c.tagsBeside(shown), func(t *buildtest.Tag) bool {
		history := historyOf(t)
		i := firstNaming(history, earlier)
		return i >= 0 && firstNaming(history[i+1:], shown) >= 0
	})
}

// isBuiltOn reports whether an image continues base, and no image of its own platform has the same
// layers as base. It considers the listable images, and those in more.
func (c *comparison) isBuiltOn(image, base *buildtest.Image, more ...*buildtest.Manifest) bool {
	if !image.Continues(base) {
		return false
	}
	isBetter := func(m *buildtest.Manifest) bool {
		isKnown := c.isListable(m) || slices.Contains(more, m)
		return isKnown && m.Image.Config.Architecture == image.Config.Architecture && m.Image.Stage.Files() == base.Stage.Files() && image.Continues(m.Image)
	}
	if base.Config.Architecture != image.Config.Architecture && slices.ContainsFunc(c.Manifests, isBetter) {
		c.seen["equal layers"]++
		return false
	}
	return true
}

func (c *comparison) checkBases(m *buildtest.Manifest) {
	t, shown := c.t, m.Image
	bases, isComplete := c.index.Bases(t.Context(), images.ImageRef{Repository: m.Repository, Digest: m.Digest}, &shown.Config, c.visible, time.Minute)
	require.True(t, isComplete)
	listed := make(map[*buildtest.Image]bool)
	var previous *buildtest.Image
	for _, row := range bases {
		base := c.Manifest(row.Repository, row.Digest).Image
		require.True(t, c.isBuiltOn(shown, base), "false base: %s of %s", base.Name, shown.Name)
		require.False(t, c.isEarlierBuild(base, shown, keptHistory), "earlier build as a base: %s of %s", base.Name, shown.Name)
		require.False(t, listed[base], "two rows for %s", base.Name)
		require.False(t, previous != nil && base.Continues(previous), "the nearest base of %s is not first", shown.Name)
		listed[base] = true
		previous = base
		if !shown.IsBuiltOn(base) {
			c.seen[caseCachedSteps]++
		}
		c.checkCopies(row, base)
		c.checkMovedTags(row, base, shown)
		c.moved[m] = append(c.moved[m], row.MovedTags...)
	}
	if len(bases) > 0 {
		c.nearest[m] = bases[0].Copies
	}
	hasWarning := slices.ContainsFunc(bases, func(b Base) bool { return b.LostTag != "" })
	require.Equal(t, hasWarning, len(c.index.Outdated(m.Repository, []digest.Digest{m.Digest}, c.visible)) > 0, "wrong outdated platform: %s", shown.Name)
	for _, other := range c.Manifests {
		if !c.isListable(other) || listed[other.Image] || !c.isBuiltOn(shown, other.Image) {
			continue
		}
		require.True(t, c.isEarlierBuild(other.Image, shown, wholeHistory), "missing base: %s of %s", other.Image.Name, shown.Name)
		if shown.IsBuiltOn(other.Image) {
			c.seen[caseOwnTag]++
		} else {
			c.seen["earlier build"]++
		}
	}
}

func (c *comparison) checkCopies(row Base, base *buildtest.Image) {
	want, got := make(map[string][]string), make(map[string][]string)
	for _, m := range c.copiesOf(base) {
		var tags []string
		for _, t := range c.Tags {
			if now := t.Current(); now != nil && slices.Contains(now.Images(), m) {
				tags = append(tags, t.Name)
			}
		}
		want[m.Repository+"@"+string(m.Digest)] = slices.Sorted(slices.Values(tags))
	}
	for _, m := range row.Copies {
		got[m.Repository+"@"+string(m.Digest)] = slices.Sorted(slices.Values(m.Tags))
	}
	require.Equal(c.t, want, got, "wrong copies of %s", base.Name)
	c.seen["copies"] += len(got) - 1
}

func (c *comparison) checkMovedTags(row Base, base, shown *buildtest.Image) {
	t := c.t
	got := make(map[string]MovedTag)
	for _, moved := range row.MovedTags {
		got[moved.Repository+":"+moved.Tag] = moved
	}
	require.Len(t, row.MovedTags, len(got))
	tags := c.tagsBeside(base)
	var warnings []string
	for _, tag := range tags {
		if tag.Current() == nil || firstNaming(wholeHistory(tag), base) < 0 {
			continue
		}
		now := tag.Current().For(shown.Config.Architecture)
		hasDroppedLayer := base.Stage.Files().Follows(now.Image.Stage.Files())
		isInUse := now.Image.Stage.Files() == base.Stage.Files() || now.Image.Stage == shown.Stage || shown.Continues(now.Image)
		if hasDroppedLayer {
			c.seen["dropped layer"]++
		} else if isInUse {
			continue
		}
		moved, isReported := got[tag.String()]
		delete(got, tag.String())
		kept := keptHistory(tag)
		if !isReported {
			require.Negative(t, firstNaming(kept, base), "missing moved tag: %s from %s, the base of %s", tag, base.Name, shown.Name)
			c.seen[caseForgotten]++
			continue
		}
		if i := firstNaming(kept, base); i >= 0 && kept[i].Image == nil && kept[i].State == buildtest.Restorable {
			c.seen["deleted index"]++
		}
		isStillTagged := slices.ContainsFunc(tags, func(other *buildtest.Tag) bool {
			return other.Repository == tag.Repository && other.Current() != nil && other.Current().Has(base)
		})
		require.Equal(t, tag.Name != "latest" || !isStillTagged, moved.Warning, "wrong warning: %s from %s", tag, base.Name)
		require.Equal(t, now.Digest, moved.To)
		require.Same(t, base, c.Manifest(moved.Repository, moved.From).Image)
		if moved.Warning {
			warnings = append(warnings, tag.String())
			c.seen["warning"]++
		} else {
			c.seen["remark"]++
		}
	}
	require.Empty(t, slices.Collect(maps.Keys(got)), "false moved tag: from %s, the base of %s", base.Name, shown.Name)
	if len(warnings) > 0 || row.LostTag != "" {
		require.Contains(t, warnings, row.Repository+":"+row.LostTag, "wrong lost tag of %s", base.Name)
	}
}

func (c *comparison) checkDerived(m *buildtest.Manifest) {
	t := c.t
	var digests []digest.Digest
	for _, platform := range m.Images() {
		digests = append(digests, platform.Digest)
	}
	found, err := c.index.Derived(t.Context(), m.Repository, digests, c.visible, 0, 500)
	require.NoError(t, err)
	if len(found.Unknown) > 0 { // The restore period has ended, and the collection has begun.
		until, err := c.index.images.RestorableUntil(t.Context(), m.Repository, m.Digest)
		require.NoError(t, err)
		require.True(t, m.State == buildtest.Restorable && until.Before(c.index.now()), "unknown image: %s@%s", m.Repository, m.Digest)
		return
	}
	var want, got []string
	derived := make(map[string][]*buildtest.Manifest) // by tag
	for _, tag := range c.Tags {
		if tag.Current() == nil || tag.Current().IsCache || !c.visible(tag.Repository) {
			continue
		}
		for _, candidate := range tag.Current().Images() {
			if slices.ContainsFunc(m.Images(), func(base *buildtest.Manifest) bool { return c.isBuiltOn(candidate.Image, base.Image, m.Images()...) }) {
				derived[tag.String()] = append(derived[tag.String()], candidate)
			}
		}
		if list := derived[tag.String()]; len(list) > 0 {
			want = append(want, fmt.Sprint(tag, "@", list[0].Digest))
		}
	}
	for _, row := range found.Images {
		got = append(got, fmt.Sprint(row.Repository, ":", row.Tag, "@", row.Digest))
	}
	require.ElementsMatch(t, want, got, "wrong tags built on %s", m.Images()[0].Image.Name)
	require.Len(t, want, found.Count)
	for _, row := range found.Images {
		require.Equal(t, c.nearestIn(m.Repository, c.Manifest(row.Repository, row.Digest)), row.Base, "wrong nearest base of %s:%s", row.Repository, row.Tag)
		if row.Platform != "" {
			c.checkPlatformBases(row, m.Repository, derived[row.Repository+":"+row.Tag])
		}
	}
	if m.State == buildtest.Live {
		counts, _, err := c.index.CountDerived(t.Context(), m.Repository, []digest.Digest{m.Digest}, c.visible)
		require.NoError(t, err)
		require.Len(t, want, counts[m.Digest], "wrong count of tags built on %s", m.Images()[0].Image.Name)
	}
	if m.State == buildtest.Restorable {
		c.seen["built on a deleted image"] += len(got)
	}
}

// nearestIn returns an image's nearest base, preferably in the given repository.
func (c *comparison) nearestIn(repository string, image *buildtest.Manifest) *BaseCopy {
	copies := c.nearest[image]
	if len(copies) == 0 {
		return nil
	}
	return &copies[max(slices.IndexFunc(copies, func(b BaseCopy) bool { return b.Repository == repository }), 0)]
}

// checkPlatformBases requires that the row shows each platform beside the name of its own base.
func (c *comparison) checkPlatformBases(row DerivedImage, repository string, platforms []*buildtest.Manifest) {
	nameOf := func(b *BaseCopy) string {
		if b == nil {
			return ""
		}
		return fmt.Sprint(b.Repository, b.Tags, cmp.Or(b.Index, b.Digest))
	}
	want, got := make(map[string]string), make(map[string]string)
	for _, m := range platforms {
		want["linux/"+m.Image.Config.Architecture] = nameOf(c.nearestIn(repository, m))
	}
	for _, line := range row.Bases {
		for _, platform := range line.Platforms {
			got[platform] = nameOf(line.Base)
		}
	}
	require.Equal(c.t, want, got, "wrong base of a platform of %s:%s", row.Repository, row.Tag)
	c.seen["two bases"] += len(row.Bases) - 1
}

// checkRebuilds compares the list of a tag with the pages of all images, and with the FROM lines.
func (c *comparison) checkRebuilds(base *buildtest.Tag, platform digest.Digest) {
	t := c.t
	found, err := c.index.Rebuilds(t.Context(), images.ImageRef{Repository: base.Repository, Tag: base.Name, Digest: base.Current().Digest}, platform, c.visible)
	require.NoError(t, err)
	require.False(t, found.Pending)
	want, got := make(map[string][]string), make(map[string][]string)
	from := make(map[digest.Digest]bool)
	for _, tag := range c.Tags {
		if tag.Current() == nil {
			continue
		}
		for _, m := range tag.Current().Images() {
			i := slices.IndexFunc(c.moved[m], func(move MovedTag) bool {
				return move.Warning && move.Repository == base.Repository && move.Tag == base.Name && (platform == "" || move.To == platform)
			})
			if i >= 0 {
				want[tag.String()] = append(want[tag.String()], "linux/"+m.Image.Config.Architecture)
				from[c.moved[m][i].From] = true
			} else if platform == "" && c.isListable(m) {
				require.False(t, c.hasOutdatedFrom(m.Image, base), "missing rebuild: %s for %s", m.Image.Name, base)
			}
		}
		if n := len(want[tag.String()]); platform == "" && n > 0 && n < len(tag.Current().Images()) {
			c.seen["rebuild of one platform"]++
		}
	}
	for _, r := range found.Repositories {
		for _, row := range r.Tags {
			got[r.Name+":"+row.Tag] = row.Platforms
			if row.Platforms == nil {
				got[r.Name+":"+row.Tag] = []string{"linux/" + c.Manifest(r.Name, row.Digest).Image.Config.Architecture}
			}
		}
	}
	require.Equal(t, want, got, "wrong rebuilds for %s", base)
	require.Len(t, want, found.Count)
	c.seen["rebuild"] += len(got)
	if platform != "" && len(from) > 1 {
		c.seen["rebuild after several patches"]++
	}

	deleted := make(map[*buildtest.Manifest]bool)
	isGone := func(m *buildtest.Manifest) bool { return m.State != buildtest.Live }
	for _, m := range wholeHistory(base) {
		if m.State == buildtest.Erased || slices.ContainsFunc(m.Images(), isGone) {
			deleted[m] = true
		}
	}
	if !slices.Contains(base.History, nil) { // The registry may have forgotten a deleted tag.
		require.LessOrEqual(t, found.DeletedBases, len(deleted), "too many deleted bases of %s", base)
		// The search index remembers the platforms of an index that was erased since it was read.
		maps.DeleteFunc(deleted, func(m *buildtest.Manifest, _ bool) bool { return !slices.ContainsFunc(m.Images(), isGone) })
		require.GreaterOrEqual(t, found.DeletedBases, len(deleted), "too few deleted bases of %s", base)
		c.seen["deleted base"] += found.DeletedBases
	}
}

// hasOutdatedFrom reports whether a chain of FROM lines leads from an image to a stored earlier
// image of a tag, whose files the tag has since replaced. It leaves out the documented exceptions.
func (c *comparison) hasOutdatedFrom(image *buildtest.Image, tag *buildtest.Tag) bool {
	architecture := image.Config.Architecture
	now := tag.Current().For(architecture)
	if now == nil || tag.Name == "latest" || image.Stage == now.Image.Stage || image.Continues(now.Image) {
		return false
	}
	return slices.ContainsFunc(keptHistory(tag), func(m *buildtest.Manifest) bool {
		base := m.For(architecture)
		if base == nil || !c.isListable(base) || c.isEarlierBuild(base.Image, image, wholeHistory) {
			return false
		}
		return image.IsBuiltOn(base.Image) && base.Image.Stage.Files() != now.Image.Stage.Files()
	})
}
