package gc_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// TestHoldsModel compares garbage collection, retention, "Free space", and the size measurement
// with an independent model of what keeps a manifest. It also checks that every dry run changes
// nothing, and reports exactly what the real run then does, and that no digest tag causes a loss.
func TestHoldsModel(t *testing.T) {
	runs := longtest.Seeds(40)
	if testing.Short() {
		runs = max(runs/5, 1)
	}
	seedtest.Run(t, "", 0, runs, func(t *testing.T, seed uint64) {
		h := newHoldsHistory(t, seed)
		for range 70 {
			h.step()
		}
		h.collectEverything()
	})
}

// holdsPeriod is the period of the rules "pulled" and "untagged". An era of a history is much
// shorter, and the eras are much further apart, so something is recent exactly if it happened in
// the current era.
const holdsPeriod = 5 * imagestest.Day

// holdsModel describes one repository. It shares no code with the registry.
type holdsModel struct {
	manifests map[digest.Digest]*modelManifest // the manifests that exist
	tags      map[string]digest.Digest
	pushOrder map[string]int // for each tag, the step of its last push
	changedIn map[string]int // for each tag, the era of its last change
	era       int
	// hadDigestTag has the manifests to which their own digest tag has ever pointed.
	hadDigestTag map[digest.Digest]bool
	// ignoresDigestTags makes a digest tag keep only a manifest to which nothing else has referred.
	ignoresDigestTags bool
}

func (m *holdsModel) clone() *holdsModel {
	c := *m
	c.tags = maps.Clone(m.tags)
	c.changedIn = maps.Clone(m.changedIn)
	c.manifests = make(map[digest.Digest]*modelManifest)
	for d, x := range m.manifests {
		c.manifests[d] = new(*x)
	}
	return &c
}

type modelManifest struct {
	*db.Manifest
	children []digest.Digest
	indexes  []digest.Digest // the indexes that have listed it
	everTags map[string]bool
	// The eras of the last push, of the last pull, and of a push by digest that no tag or index has
	// followed.
	pushed, pulled, repushed int
	foundUntagged            int    // the era in which retention first found it untagged, or 0
	lastTag                  string // the tag that the last push has moved, or ""
	hadFallbackTag           bool
}

// imageOf returns the image that a tag is attached to, or "".
func imageOf(tag string) digest.Digest {
	if hex, ok := strings.CutPrefix(strings.TrimSuffix(tag, ".sig"), "sha256-"); ok {
		return digest.Digest("sha256:" + hex)
	}
	return ""
}

func (m *holdsModel) exists(d digest.Digest) bool { return m.manifests[d] != nil }

func (m *holdsModel) hasOtherTag(x *modelManifest) bool {
	for tag, d := range m.tags {
		if d == x.Digest && tag != images.DigestTag(d) {
			return true
		}
	}
	return false
}

func (m *holdsModel) hasOtherHolder(x *modelManifest) bool {
	return m.hasOtherTag(x) || m.exists(x.Subject) || slices.ContainsFunc(x.indexes, m.exists)
}

func (x *modelManifest) hadOnlyOneUser() bool { return len(x.everTags)+len(x.indexes) == 1 }

// digestTagKeeps reports whether a digest tag keeps x once its indexes are deleted.
func (m *holdsModel) digestTagKeeps(x *modelManifest) bool {
	switch {
	case m.tags[images.DigestTag(x.Digest)] != x.Digest:
		return false
	case m.ignoresDigestTags:
		return x.hadOnlyOneUser() && x.Subject == ""
	}
	return !slices.ContainsFunc(x.indexes, func(index digest.Digest) bool { return m.hadDigestTag[index] })
}

func (m *holdsModel) isHeld(x *modelManifest) bool { return m.hasOtherHolder(x) || m.digestTagKeeps(x) }

func (m *holdsModel) isUntagged(x *modelManifest, rule *policy.Retention) bool {
	isLeftover := !m.hasOtherHolder(x) && !x.hadOnlyOneUser() && !m.hasLostParent(x)
	return !m.isHeld(x) || (rule.DigestTagged && isLeftover)
}

func (m *holdsModel) isInTaggedIndex(x *modelManifest) bool {
	return slices.ContainsFunc(x.indexes, func(d digest.Digest) bool {
		return m.exists(d) && (slices.Contains(slices.Collect(maps.Values(m.tags)), d) || m.isInTaggedIndex(m.manifests[d]))
	})
}

func (m *holdsModel) isOrphan(x *modelManifest) bool { return m.hasLostParent(x) && !m.isHeld(x) }

func (m *holdsModel) hasLostParent(x *modelManifest) bool {
	lostParent := x.Subject != "" || len(x.indexes) > 0
	for tag := range x.everTags {
		lostParent = lostParent || imageOf(tag) != "" && !m.exists(imageOf(tag))
	}
	return lostParent
}

func (m *holdsModel) untag(tag string) {
	delete(m.tags, tag)
	m.changedIn[tag] = m.era
}

func (m *holdsModel) remove(d digest.Digest) {
	delete(m.manifests, d)
	for tag, target := range m.tags {
		if target == d || imageOf(tag) == d {
			m.untag(tag)
		}
	}
}

func (m *holdsModel) removeOrphans() {
	for before := -1; before != len(m.manifests); {
		before = len(m.manifests)
		for d, x := range m.manifests {
			if m.isOrphan(x) {
				m.remove(d)
			}
		}
	}
}

func (m *holdsModel) wasPulled(d digest.Digest) bool {
	x := m.manifests[d]
	return x != nil && (x.pulled == m.era || slices.ContainsFunc(x.children, m.wasPulled))
}

// retain applies a rule for the tags t*. It leaves orphans to removeOrphans.
func (m *holdsModel) retain(rule *policy.Retention) {
	tags := slices.DeleteFunc(slices.Collect(maps.Keys(m.tags)), func(tag string) bool { return tag[0] != 't' })
	slices.SortFunc(tags, func(a, b string) int { return m.pushOrder[b] - m.pushOrder[a] })
	var newestImages []digest.Digest
	expired := make(map[digest.Digest][]string) // newest first
	for rank, tag := range tags {
		x := m.manifests[m.tags[tag]]
		if len(newestImages) < rule.NewestImages && !slices.Contains(newestImages, x.Digest) {
			newestImages = append(newestImages, x.Digest)
		}
		used := m.pushOrder[tag]/stepsPerEra == m.era || x.repushed == m.era || m.wasPulled(x.Digest)
		if rank >= rule.Newest && !slices.Contains(newestImages, x.Digest) && (rule.Pulled == 0 || !used) {
			expired[x.Digest] = append(expired[x.Digest], tag)
		}
	}
	// The order decides whether a platform loses its last tag while its index still keeps it.
	for _, tag := range slices.Backward(tags) {
		x := m.manifests[m.tags[tag]]
		if x == nil || !slices.Contains(expired[x.Digest], tag) {
			continue
		}
		for _, name := range expired[x.Digest] {
			m.untag(name)
		}
		if !m.hasOtherHolder(x) && (rule.Untagged == 0 || x.repushed != m.era) {
			m.remove(x.Digest)
		}
	}
	examined := make(map[digest.Digest]bool)
	var examine func(digest.Digest)
	examine = func(d digest.Digest) {
		x := m.manifests[d]
		if x == nil || examined[d] {
			return
		}
		examined[d] = true
		for tag := range x.everTags { // A former attachment is judged after its image.
			examine(imageOf(tag))
		}
		// Retention does not examine a recent manifest while the tag of its last push exists.
		isSkipped := x.pushed == m.era && m.tags[x.lastTag] == d
		if x.foundUntagged == 0 && m.isUntagged(x, rule) && !isSkipped {
			x.foundUntagged = m.era
		}
		recent := x.pushed == m.era || m.wasPulled(d)
		for tag := range x.everTags {
			recent = recent || min(m.changedIn[tag], x.foundUntagged) == m.era
		}
		if rule.Untagged > 0 && !recent && m.isUntagged(x, rule) {
			m.remove(d)
		}
	}
	for d := range m.manifests {
		examine(d)
	}
}

// stepsPerEra is more than the number of steps in a history, so that a step's number implies its
// era.
const stepsPerEra = 1000

// holdsHistory applies random operations to a registry and to the model.
type holdsHistory struct {
	*imagestest.Registry
	model     holdsModel
	collector *gc.Collector
	random    *rand.Rand
	rule      policy.Retention
	steps     int
	all       []*modelManifest // every manifest that was pushed
}

func newHoldsHistory(t *testing.T, seed uint64) *holdsHistory {
	h := &holdsHistory{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), random: rand.New(rand.NewPCG(seed, 0))}
	h.collector = gc.New(h.Store, gc.Options{})
	h.model = holdsModel{
		manifests: make(map[digest.Digest]*modelManifest), tags: make(map[string]digest.Digest),
		pushOrder: make(map[string]int), changedIn: make(map[string]int), era: 1, hadDigestTag: make(map[digest.Digest]bool),
	}
	h.rule = policy.Retention{
		Name: "rule", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{"t*"},
		Newest: 1 + h.random.IntN(2), NewestImages: h.random.IntN(3),
		Pulled: time.Duration(seed%2) * holdsPeriod, Untagged: time.Duration(seed/2%2) * holdsPeriod, DigestTagged: seed/4%2 == 0,
	}
	h.SetRules(&policy.Rules{Retention: []policy.Retention{h.rule}, Quotas: []policy.Quota{{Name: "quota", Prefix: "r", Bytes: 1 << 30}}})
	return h
}

// pick returns a random existing manifest, which it first pushes if there is none.
func (h *holdsHistory) pick() *modelManifest {
	existing := slices.DeleteFunc(slices.Clone(h.all), func(x *modelManifest) bool { return !h.model.exists(x.Digest) })
	if len(existing) == 0 {
		return h.push(h.image(nil), "")
	}
	return existing[h.random.IntN(len(existing))]
}

// tag returns a tag that the rule matches, another tag, or "".
func (h *holdsHistory) tag() string {
	return []string{"t1", "t2", "t3", "t4", "t5", "other", "", ""}[h.random.IntN(8)]
}

func (h *holdsHistory) image(subject *modelManifest) []byte {
	own := imagestest.PutBlob(h.T, h.Store, "r", fmt.Append(nil, "layer ", len(h.all)))
	return imagestest.Image(h.T, imagestest.PutBlob(h.T, h.Store, "r", []byte("{}")), func(m *v1.Manifest) {
		if subject != nil {
			m.Subject = new(imagestest.PointTo(subject.Manifest))
		}
	}, own)
}

func (h *holdsHistory) pushIndex(tag string, children ...*modelManifest) {
	var list []v1.Descriptor
	for _, child := range children {
		list = append(list, imagestest.PointTo(child.Manifest))
		list[0].Annotations = map[string]string{"unique": fmt.Sprint(len(h.all))}
	}
	index := h.push(imagestest.Index(h.T, list...), tag)
	for _, child := range children {
		index.children, child.indexes, child.repushed = append(index.children, child.Digest), append(child.indexes, index.Digest), 0
	}
}

func (h *holdsHistory) push(content []byte, tag string) *modelManifest {
	m, d := &h.model, digest.FromBytes(content)
	h.T.Logf("push %.14s as %.20q: %s", d, tag, content[len(content)-min(len(content), 150):])
	pushed := h.Put("r", content, strings.Fields(tag)...)
	x := m.manifests[d]
	if x == nil {
		x = &modelManifest{everTags: make(map[string]bool)}
		m.manifests[d], h.all = x, append(h.all, x)
	}
	x.Manifest, x.pushed, x.repushed = pushed, m.era, 0
	x.foundUntagged = 0
	x.lastTag = ""
	if tag != "" {
		if m.tags[tag] != d {
			m.changedIn[tag] = m.era
			x.lastTag = tag
		}
		m.tags[tag], m.pushOrder[tag], x.everTags[tag] = d, m.era*stepsPerEra+h.steps, true
		m.hadDigestTag[d] = m.hadDigestTag[d] || tag == images.DigestTag(d)
	} else if len(x.everTags)+len(x.indexes) > 0 {
		x.repushed = m.era
	}
	// A manifest that is pushed again no longer belongs to an index that was erased.
	x.indexes = slices.DeleteFunc(x.indexes, func(index digest.Digest) bool {
		rec, err := h.DB().Records().Read(h.T.Context(), db.ManifestKey("r", index))
		require.NoError(h.T, err)
		if rec.State == format.StateTombstone {
			x.everTags["(index)"] = true // its digest tag does not keep it
		}
		return rec.State == format.StateTombstone
	})
	return x
}

// pushDigestTag spares a fallback tag. The deletion of x would schedule no review of the index that
// the tag has left, so that this orphan would outlast a collection.
func (h *holdsHistory) pushDigestTag(x *modelManifest) {
	if !x.hadFallbackTag {
		h.push(x.Content, images.DigestTag(x.Digest))
	}
}

func (h *holdsHistory) step() {
	t, ctx, m := h.T, h.T.Context(), &h.model
	h.steps++
	h.Advance(10 * time.Minute)
	x := h.pick()
	switch h.random.IntN(22) {
	case 0, 1, 2:
		h.push(h.image(nil), h.tag())
	case 3, 4:
		h.pushIndex(h.tag(), x, h.pick())
	case 5, 6:
		h.push(h.image(x), h.tag())
	case 7: // a signature in cosign's format
		h.push(h.image(nil), images.DigestTag(x.Digest)+".sig")
	case 8: // the fallback tag of the referrers API
		h.pushIndex(images.DigestTag(x.Digest), h.push(h.image(x), ""))
		x.hadFallbackTag = true
	case 9, 19: // as oc-mirror does
		h.pushDigestTag(x)
	case 20: // as "cosign copy" does
		for _, d := range append(slices.Clone(x.children), x.Digest) {
			h.pushDigestTag(m.manifests[d])
		}
	case 21:
		h.requireOnlyNames()
	case 10:
		h.push(x.Content, h.tag())
	case 11:
		h.push(x.Content, "")
	case 12:
		h.Pulled("r", x.Digest)
		require.NoError(t, h.StorePulls(ctx))
		x.pulled = m.era
	case 13:
		if err := imagestest.DeleteManifest(ctx, h, "r", x.Digest, ""); err == nil {
			t.Logf("delete %.14s", x.Digest)
			m.remove(x.Digest)
		} else {
			require.True(t, slices.ContainsFunc(x.indexes, m.exists), err)
		}
	case 14:
		h.removeTag()
	case 15:
		t.Log("a new era begins")
		h.Advance(2 * holdsPeriod)
		m.era++
	case 16:
		h.collectEverything()
	case 17:
		t.Log("free space")
		h.Advance(2 * time.Hour)
		_, err := h.collector.FreeQuota(ctx, []string{"r"}, time.Time{})
		require.NoError(t, err)
		m.removeOrphans()
		h.requireSameState()
	case 18:
		h.collectSomething()
	}
}

// removeTag removes a random tag as the command "rm" does.
func (h *holdsHistory) removeTag() {
	tags := slices.Sorted(maps.Keys(h.model.tags))
	if len(tags) == 0 {
		return
	}
	request := images.RemoveImage{Repository: "r", Tag: tags[h.random.IntN(len(tags))], DryRun: true}
	dry, err := imagestest.AsAdmin(h, "").RemoveImage(h.T.Context(), request)
	require.NoError(h.T, err)
	request.DryRun = false
	done, err := imagestest.AsAdmin(h, "").RemoveImage(h.T.Context(), request)
	require.NoError(h.T, err)
	require.Equal(h.T, dry, done)
	h.T.Logf("rm %.20s: %+v", request.Tag, done)
	h.model.untag(request.Tag)
	named := []string{request.Tag}
	if done.User == "" {
		if tag := images.DigestTag(done.Digest); h.model.tags[tag] == done.Digest {
			named = append(named, tag)
		}
		h.model.remove(done.Digest)
	}
	require.Equal(h.T, named, done.Tags)
}

func (h *holdsHistory) requireOnlyNames() {
	m := &h.model
	var want []string
	for d, x := range m.manifests {
		if m.digestTagKeeps(x) && !m.hasOtherTag(x) && !m.isInTaggedIndex(x) {
			want = append(want, images.DigestTag(d))
		}
	}
	only, err := h.OnlyNames(h.T.Context(), "r", slices.Collect(maps.Keys(m.tags)))
	require.NoError(h.T, err)
	require.ElementsMatch(h.T, want, slices.Collect(maps.Keys(only)))
}

// collectEverything applies the rule, and removes all garbage. The model predicts the exact result.
func (h *holdsHistory) collectEverything() {
	h.T.Log("collect everything")
	h.Advance(2 * time.Hour) // no push can be in progress any more
	h.collect(gc.RunOptions{Now: true, IncludeExpired: true})
	weaker := h.model.clone()
	weaker.ignoresDigestTags = true
	for _, m := range []*holdsModel{&h.model, weaker} {
		m.retain(&h.rule)
		m.removeOrphans()
	}
	h.requireSameState()
	require.Subset(h.T, slices.Collect(maps.Keys(h.model.manifests)), slices.Collect(maps.Keys(weaker.manifests)))
	require.Subset(h.T, slices.Collect(maps.Keys(h.model.tags)), slices.Collect(maps.Keys(weaker.tags)))
	for _, x := range h.model.manifests {
		imagestest.RequireComplete(h.T, h.Store, "r", x.Manifest)
	}
	require.Len(h.T, slices.Collect(h.Existing("manifest:")), len(h.model.manifests), "no deleted manifest is left")
}

// collectSomething runs a collection without the rule, in which grace periods apply. It may remove
// any of the orphans, but nothing else. The size measurement must not count any other manifest as
// an orphan.
func (h *holdsHistory) collectSomething() {
	rules := h.DB().Rules()
	h.SetRules(&policy.Rules{Quotas: rules.Quotas})
	defer h.SetRules(rules)
	final := h.model.clone()
	final.removeOrphans()
	orphans, err := h.Orphans(h.T.Context(), "r")
	require.NoError(h.T, err)
	for d := range orphans {
		require.False(h.T, final.exists(d), "%s is counted as deleted", d)
	}
	h.T.Log("collect something")
	h.Advance(time.Duration(h.random.IntN(5)) * time.Hour)
	h.collect(gc.RunOptions{Now: h.random.IntN(3) == 0})
	for d := range h.model.manifests {
		if _, err := h.Manifest(h.T.Context(), "r", d); err != nil {
			require.False(h.T, final.exists(d), "%s was removed: %v", d, err)
			h.model.remove(d)
		}
	}
	h.requireSameState()
}

// collect makes a dry run and a real run, and compares them.
func (h *holdsHistory) collect(opt gc.RunOptions) {
	run := func(dry bool) (done gc.Collected, lines []string) {
		opt.DryRun, opt.Found = dry, func(d gc.Decision) { lines = append(lines, fmt.Sprint(d.Done, d.Kind, d.Name, d.Bytes)) }
		done, err := h.collector.Collect(h.T.Context(), gc.CollectOptions{
			RunOptions: opt, Stage: func(gc.Stage) {}, Compact: func(context.Context) error { return nil },
			Expired: func(e gc.Expired) {
				if !e.IsDeferred() {
					lines = append(lines, e.String())
				}
			},
		})
		require.NoError(h.T, err)
		return done, lines
	}
	before := h.Groups.Values()
	dry, announced := run(true)
	require.True(h.T, maps.EqualFunc(before, h.Groups.Values(), isSameOrCompacted), "the dry run changed the storage")
	done, reported := run(false)
	require.Equal(h.T, announced, reported)
	require.Equal(h.T, dry, done)
	removed := slices.DeleteFunc(reported, func(line string) bool { return !strings.HasPrefix(line, gc.Removed+"manifest") })
	slices.Sort(removed)
	require.Len(h.T, slices.Compact(removed), done.RemovedManifests, "each manifest is reported once")
}

// isSameOrCompacted compares two versions of a stored value. An earlier step may have scheduled the
// compaction of a long list, which then runs in the background at any time.
func isSameOrCompacted(before, after []byte) bool {
	return bytes.Equal(before, after) || len(before) >= quorum.CompactMin && len(after) < len(before)
}

func (h *holdsHistory) requireSameState() {
	for _, x := range h.all {
		_, err := h.Manifest(h.T.Context(), "r", x.Digest)
		require.Equal(h.T, h.model.exists(x.Digest), err == nil, "whether %s exists", x.Digest)
	}
	tags, _, _ := h.Tags(h.T.Context(), "r", "", 1000) // an empty repository is unknown
	require.ElementsMatch(h.T, slices.Collect(maps.Keys(h.model.tags)), tags)
	h.requireOnlyNames()
}
