package gc_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const (
	ignoresDigests  retentionBug = "only tags are protected"
	ignoresTags     retentionBug = "only digests are protected"
	acceptsEmpty    retentionBug = "an empty report clears the list"
	acceptsPartial  retentionBug = "a list that has shrunk needs no confirmation"
	expiresStale    retentionBug = "a stale list stops protecting"
	forgetsDeparted retentionBug = "an image is not kept for a rollback"
	losesConcurrent retentionBug = "one of two concurrent reports is lost"
	neverReleases   retentionBug = "a confirmation has no effect"
)

// runningModel extends the retention model by one environment. It knows bounds for the set of
// protected references, because the outcome of concurrent reports depends on their order.
type runningModel struct {
	*retentionHistory
	latest   map[string]bool      // the references of the last report, or of concurrent ones
	exact    bool                 // latest is from a single report
	held     map[string]bool      // references that await a confirmation
	omitted  map[string]time.Time // when a reference was omitted or confirmed
	possible map[string]bool      // references that may still be protected
	images   map[string]*db.Manifest
}

// pushed notes the image of a tag. A nil model ignores it.
func (m *runningModel) pushed(tag string, image *db.Manifest) {
	if m != nil {
		m.images[tag] = image
	}
}

func (m *runningModel) mustProtect(reference string) bool {
	return m.latest[reference] || m.held[reference] || m.Now.Sub(m.omitted[reference]) < running.RollbackPeriod
}

// keeps reports whether an image must be kept, or whether it may be.
func (m *runningModel) keeps(image *db.Manifest, may bool) bool {
	if m == nil {
		return false
	}
	for reference := range m.possible {
		if m.images[reference].Digest == image.Digest && (may || m.mustProtect(reference)) {
			return true
		}
	}
	return false
}

// choose returns some tags, digests of images, and digests of platforms.
func (m *runningModel) choose(n int) map[string]bool {
	chosen, tags := make(map[string]bool), slices.Sorted(maps.Keys(m.tags))
	for range n {
		reference := tags[m.rand.IntN(len(tags))]
		if image := m.tags[reference].image; m.rand.IntN(2) == 0 {
			reference = string([]digest.Digest{image.Digest, cmp.Or(m.children[image.Digest], image.Digest)}[m.rand.IntN(2)])
			m.images[reference] = image
		}
		chosen[reference] = true
	}
	return chosen
}

func (m *runningModel) send(s *images.Store, references map[string]bool) {
	report := running.Report{Environment: "production"}
	for reference := range references {
		if isDigest := digest.Digest(reference).Validate() == nil; isDigest && m.bug == ignoresDigests || !isDigest && m.bug == ignoresTags {
			reference = "unused"
		}
		report.Images = append(report.Images, running.Image{Repository: "r", Reference: reference})
	}
	if m.bug == forgetsDeparted {
		m.remove()
	}
	require.NoError(m.T, running.Replace(m.T.Context(), s, report))
	if m.bug == acceptsPartial {
		m.confirm()
	}
}

func (m *runningModel) remove()  { _, _ = running.Remove(m.T.Context(), m.Store, "production") }
func (m *runningModel) confirm() { _, _ = running.Confirm(m.T.Context(), m.Store, "production") }

// note updates the model after one report, or after the union of concurrent ones.
func (m *runningModel) note(references map[string]bool, exact bool) {
	hasShrunk := m.exact && exact && 2*len(references) < len(m.latest)
	for reference := range m.latest {
		m.omitted[reference] = m.Now
		m.held[reference] = hasShrunk
	}
	maps.DeleteFunc(m.held, func(reference string, _ bool) bool { return references[reference] })
	maps.Copy(m.possible, references)
	m.latest, m.exact = references, exact
}

func (m *runningModel) report(references map[string]bool) {
	m.send(m.Store, references)
	m.note(references, true)
}

// reportConcurrently lets a complete report run between the read and the write of another.
func (m *runningModel) reportConcurrently(outer, inner map[string]bool) {
	groups := &kvtest.Interleaved{Store: m.Groups, Key: "*"}
	groups.Action = func() {
		if m.bug != losesConcurrent {
			m.send(m.Store, inner)
		}
	}
	clock := m.DB().Options().Now
	other := imagestest.Open(m.T, groups, store.Options{ChunkSize: 128 << 10, Now: clock}, db.Options{Now: clock})
	m.send(other, outer)
	maps.Copy(outer, inner)
	m.note(outer, false)
}

// step performs a random operation of the reporter or of the retention model.
func (m *runningModel) step() error {
	m.Advance(time.Second)
	switch op := m.rand.IntN(20); {
	case len(m.tags) == 0 || op >= 10:
		return m.retentionHistory.step()
	case op < 2:
		m.report(m.choose(2 + m.rand.IntN(4)))
	case op < 4: // The reporter sees only a part of the environment, for a long time.
		part := m.choose(1)
		m.report(part)
		m.Advance(8 * imagestest.Day)
		m.report(part)
	case op < 5:
		require.ErrorIs(m.T, running.Replace(m.T.Context(), m.Store, running.Report{Environment: "production"}), running.ErrInvalid)
		if m.bug == acceptsEmpty {
			m.remove()
		}
	case op < 6:
		m.reportConcurrently(m.choose(2), m.choose(2))
	case op < 7: // The reporter has stopped.
		m.Advance(10 * imagestest.Day)
		if m.bug == expiresStale {
			m.remove()
		}
	case op < 8: // After a confirmation and a week of equal reports, nothing else is protected.
		final := m.choose(1)
		m.report(final)
		if m.bug != neverReleases {
			m.confirm()
		}
		m.Advance(running.RollbackPeriod + time.Second)
		m.send(m.Store, final)
		m.possible = maps.Clone(final)
		clear(m.held)
	default:
		return m.check()
	}
	return nil
}

// check applies the rules, and requires that every protected digest is still complete.
func (m *runningModel) check() error {
	if err := m.collect(); err != nil {
		return err
	}
	for reference := range m.possible {
		if digest.Digest(reference).Validate() != nil || !m.mustProtect(reference) {
			continue
		}
		image, err := m.Manifest(m.T.Context(), "r", m.images[reference].Digest)
		if err != nil {
			return fmt.Errorf("%s runs, but was deleted: %w", reference, err)
		}
		imagestest.RequireComplete(m.T, m.Store, "r", image)
	}
	return nil
}

func runningViolation(t *testing.T, bug retentionBug, firstSeed, n uint64) error {
	for seed := firstSeed; seed < firstSeed+n; seed++ {
		m := &runningModel{
			retentionHistory: newRetentionHistory(t, seed, bug),
			held:             map[string]bool{}, omitted: map[string]time.Time{}, possible: map[string]bool{}, images: map[string]*db.Manifest{},
		}
		m.running = m
		for i := range 80 {
			if err := m.step(); err != nil {
				return fmt.Errorf("seed %d, step %d, rules %+v: %w", seed, i, m.rules, err)
			}
		}
	}
	return nil
}

func TestRetentionKeepsRunningImages(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for seed := range seedtest.Range(t, 0, 24) {
		require.NoError(t, runningViolation(t, noBug, seed, 1))
	}
}

func TestRunningModelFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for _, bug := range []retentionBug{ignoresDigests, ignoresTags, acceptsEmpty, acceptsPartial, expiresStale, forgetsDeparted, losesConcurrent, neverReleases} {
		require.Error(t, runningViolation(t, bug, 0, 24), bug)
	}
}

func reportRunning(t *testing.T, s *images.Store, references ...string) {
	report := running.Report{Environment: "production"}
	for _, reference := range references {
		report.Images = append(report.Images, running.Image{Repository: "r", Reference: reference})
	}
	require.NoError(t, running.Replace(t.Context(), s, report))
}

func TestRetentionObeysAReportDuringItsPass(t *testing.T) {
	t.Parallel()
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "old", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{"*"}, Pushed: time.Hour}}})
	reportRunning(t, a.Store, "other")
	for seed, tag := range []string{"1", "2", "3"} {
		imagestest.PutImage(t, a.Store, "r", uint64(seed), tag)
		a.Advance(imagestest.Day)
	}
	require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) { reportRunning(t, a.Store, "2") }))
	require.Equal(t, []string{"2"}, imagestest.TagsOf(t, a.Store, "r"))
}

func TestFreeingSpaceLeavesARunningImageRestorable(t *testing.T) {
	t.Parallel()
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(imagestest.Quota(policy.Quota{Name: "all", Repositories: policy.Patterns{"r"}, Bytes: 1 << 30}))
	index := imagestest.PutIndex(t, a.Store, "r", "1", imagestest.PutImage(t, a.Store, "r", 1))
	signature := imagestest.Sign(t, a.Store, "r", index, ".sig", 2)
	unused, leaked := imagestest.PutImage(t, a.Store, "r", 3), imagestest.PutImage(t, a.Store, "r", 4)
	reportRunning(t, a.Store, "1", string(leaked.Digest))
	a.Advance(imagestest.Day)
	for _, m := range []*db.Manifest{index, unused, leaked} {
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, "anna"))
	}
	c := gc.New(a.Store, gc.Options{})
	_, err := c.FreeQuota(t.Context(), []string{"r"}, time.Time{})
	require.NoError(t, err)
	_, err = c.Purge(t.Context(), gc.Purge{Repository: "r", Digest: leaked.Digest})
	require.NoError(t, err)

	for _, m := range []*db.Manifest{unused, leaked} {
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
		require.ErrorIs(t, err, images.ErrTooLate)
	}
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "1"})
	require.NoError(t, err)
	imagestest.RequireComplete(t, a.Store, "r", index)
	imagestest.RequireComplete(t, a.Store, "r", signature)
}

func TestRunningPlatformOutlivesItsIndex(t *testing.T) {
	t.Parallel()
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	platform := imagestest.PutImage(t, a.Store, "r", 1)
	index := imagestest.PutIndex(t, a.Store, "r", "1", platform)
	reportRunning(t, a.Store, string(platform.Digest))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, "anna"))
	a.Pass(imagestest.Long)
	imagestest.RequireComplete(t, a.Store, "r", platform)

	_, err := running.Remove(t.Context(), a.Store, "production")
	require.NoError(t, err)
	a.Pass(imagestest.Long)
	_, err = a.Manifest(t.Context(), "r", platform.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
}

// A deleted image keeps its platforms, attachments, and layers for as long as any reference to it
// is reported, and is erased completely afterwards.
func TestDeletedRunningImageStaysRestorable(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, reported := range []string{"tag", "index", "platform"} {
		for _, removed := range []string{"image", "repository"} {
			t.Run(reported+"/"+removed, func(t *testing.T) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
				platform := imagestest.PutImage(t, a.Store, "r", 1)
				index := imagestest.PutIndex(t, a.Store, "r", "1", platform, imagestest.PutImage(t, a.Store, "r", 2))
				signature, sbom := imagestest.Sign(t, a.Store, "r", index, ".sig", 3), imagestest.Attach(t, a.Store, "r", index, "sbom")
				reportRunning(t, a.Store, map[string]string{"tag": "1", "index": string(index.Digest), "platform": string(platform.Digest)}[reported])
				deleteAndWait := func() {
					var err error
					if removed == "image" {
						err = imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, "anna")
					} else {
						_, err = imagestest.AsAdmin(a, "anna").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
					}
					require.NoError(t, err)
					a.Pass(imagestest.Long)
					imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
				}
				deleteAndWait()
				requireShownAsRestorable(t, a, index.Digest)
				_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "1"})
				require.NoError(t, err)
				for _, m := range []*db.Manifest{index, signature, sbom} {
					imagestest.RequireComplete(t, a.Store, "r", m)
				}

				deleteAndWait()
				_, err = running.Remove(t.Context(), a.Store, "production")
				require.NoError(t, err)
				a.Pass(2 * imagestest.Long)
				require.Empty(t, slices.Collect(a.Existing("manifest:")))
				require.Empty(t, slices.Collect(a.Existing("blob:")))
			})
		}
	}
}

// requireShownAsRestorable checks the list of deletions, the history of the tag 1, and the status.
func requireShownAsRestorable(t *testing.T, a *imagestest.Registry, d digest.Digest) {
	t.Helper()
	deletions, err := usage.New(a.Store).Deleted(t.Context(), 100)
	require.NoError(t, err)
	require.True(t, slices.ContainsFunc(deletions, func(i usage.DeletedImage) bool { return i.Digest == d && i.Until.After(a.Now) }), deletions)
	list, err := running.Read(t.Context(), a.Store)
	require.NoError(t, err)
	versions, err := a.History(t.Context(), "r", "1")
	require.NoError(t, err)
	require.NoError(t, list.ExtendHistory(t.Context(), "r", versions))
	require.True(t, versions[1].Until.After(a.Now))
	missing, err := list.FindMissing(t.Context(), list.All())
	require.NoError(t, err)
	for _, m := range missing {
		require.True(t, m.Until.After(a.Now), m.Image)
	}
}
