package untagged_test

import (
	"fmt"
	"math/rand/v2"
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
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const app = "team/app"

type registry struct {
	*imagestest.Registry
	seed         uint64
	digestTagged bool // for lists and cleanups
}

func newRegistry(t *testing.T, groups ...uint32) *registry {
	return &registry{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))}
}

func (r *registry) push(tags ...string) *db.Manifest {
	r.seed++
	r.Advance(time.Second)
	config := imagestest.PutBlob(r.T, r.Store, app, fmt.Append(nil, "config ", r.seed))
	shared := imagestest.PutBlob(r.T, r.Store, app, []byte("a shared layer"))
	return r.Put(app, imagestest.Image(r.T, config, nil, shared), tags...)
}

func (r *registry) list() *untagged.Listing {
	l, err := untagged.List(r.T.Context(), r.Store, untagged.Selection{Repository: app, DigestTagged: r.digestTagged})
	require.NoError(r.T, err)
	return l
}

func (r *registry) reasons() map[digest.Digest]untagged.Reason {
	reasons := make(map[digest.Digest]untagged.Reason)
	for _, image := range r.list().Images {
		reasons[image.Digest] = image.Spared
	}
	return reasons
}

func (r *registry) clean(request untagged.Request) untagged.Result {
	request.Repository = app
	request.DigestTagged = r.digestTagged
	result, err := untagged.Delete(r.T.Context(), r.Store, request)
	require.NoError(r.T, err)
	return result
}

func (r *registry) run(m *db.Manifest) {
	report := running.Report{Environment: m.Digest.Encoded()[:8], Images: []running.Image{{Repository: app, Reference: string(m.Digest)}}}
	require.NoError(r.T, running.Replace(r.T.Context(), r.Store, report))
}

func TestCleanupSparesWhatIsNeeded(t *testing.T) {
	r := newRegistry(t, 1, 2, 3)
	abandoned := r.push()
	detached := r.Attach(app, digest.FromString("elsewhere"), 100)
	r.Advance(71 * time.Minute)
	shared, own, deployed := r.push(), r.push(), r.push()
	overwritten := imagestest.PutIndex(t, r.Store, app, "latest", shared, own)
	sbom := imagestest.Attach(t, r.Store, app, overwritten, "sbom")
	signature := imagestest.Sign(t, r.Store, app, overwritten, ".sig", 101)
	runs := imagestest.PutIndex(t, r.Store, app, "latest", deployed)
	r.run(deployed)
	repushed := r.push("latest")
	current := imagestest.PutIndex(t, r.Store, app, "latest", shared)
	currentSBOM := imagestest.Attach(t, r.Store, app, current, "another sbom")
	fresh := r.push()
	repushed = r.Put(app, repushed.Content)

	require.Equal(t, map[digest.Digest]untagged.Reason{
		abandoned.Digest: "", overwritten.Digest: "", detached.Digest: untagged.Referrer,
		runs.Digest: untagged.Running, fresh.Digest: untagged.Recent, repushed.Digest: untagged.Recent,
	}, r.reasons())
	for _, image := range r.list().Images {
		if image.Digest == overwritten.Digest {
			require.Equal(t, "latest", image.FormerTag)
			require.Len(t, image.Parts, 4)
		}
	}
	require.ElementsMatch(t, []digest.Digest{abandoned.Digest, overwritten.Digest}, r.clean(untagged.Request{}).Digests)
	require.Len(t, r.list().Images, 4, "the parts of a deleted image are not listed")
	r.Pass(16)
	for _, m := range []*db.Manifest{current, currentSBOM, shared, runs, deployed, fresh, repushed, detached} {
		imagestest.RequireComplete(t, r.Store, app, m)
	}
	for _, m := range []*db.Manifest{abandoned, overwritten, own, sbom, signature} {
		_, err := r.Manifest(t.Context(), app, m.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
	}
}

func TestPreviewNamesEveryTagThatGoes(t *testing.T) {
	r := newRegistry(t, 1)
	r.digestTagged = true
	pinned := r.push("latest")
	r.Put(app, pinned.Content, images.DigestTag(pinned.Digest))
	shared, own := r.push(), r.push()
	overwritten := imagestest.PutIndex(t, r.Store, app, "latest", shared, own)
	for i, m := range []*db.Manifest{overwritten, shared, own} {
		imagestest.Sign(t, r.Store, app, m, ".sig", uint64(100+i))
	}
	imagestest.PutIndex(t, r.Store, app, "latest", shared)
	r.Advance(2 * time.Hour)
	before := imagestest.TagsOf(t, r.Store, app)
	var named []string
	for _, image := range r.list().Images {
		named = append(named, image.Tags...)
	}
	r.clean(untagged.Request{})
	r.Pass(16)
	after := imagestest.TagsOf(t, r.Store, app)
	require.Len(t, named, 3)
	require.ElementsMatch(t, before, append(after, named...))
}

func TestDigestTagKeepsItsImageFromACleanup(t *testing.T) {
	r := newRegistry(t, 1)
	withDigestTag := func(m *db.Manifest) *db.Manifest { return r.Put(app, m.Content, images.DigestTag(m.Digest)) }
	mirrored := withDigestTag(r.push())
	immutable := withDigestTag(r.push("latest"))
	r.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Repositories: policy.Patterns{app}, Tags: policy.Patterns{images.DigestTag(immutable.Digest)}}}})
	platform, copiedPlatform := withDigestTag(r.push()), withDigestTag(r.push())
	index := imagestest.PutIndex(t, r.Store, app, "latest", platform)
	copied := withDigestTag(imagestest.PutIndex(t, r.Store, app, "latest", copiedPlatform))
	r.push("latest")
	r.Advance(2 * time.Hour)

	preview := r.list()
	require.Empty(t, preview.Images[0].Tags)
	require.Equal(t, index.Size, preview.Deletable.Bytes)
	require.Equal(t, []digest.Digest{index.Digest}, r.clean(untagged.Request{}).Digests)
	r.Pass(16)
	r.digestTagged = true
	require.Equal(t, []digest.Digest{copied.Digest}, r.clean(untagged.Request{}).Digests)
	r.Pass(16)
	require.ElementsMatch(t, imagestest.TagsOf(t, r.Store, app),
		[]string{"latest", images.DigestTag(mirrored.Digest), images.DigestTag(immutable.Digest), images.DigestTag(platform.Digest)})
}

func TestEveryPushByDigestIsSparedForItsIndex(t *testing.T) {
	for _, tags := range [][]string{nil, {"latest"}} {
		for _, pause := range []time.Duration{30 * time.Minute, 71 * time.Minute, 3 * time.Hour} {
			r := newRegistry(t, 1)
			platform := r.push(tags...)
			r.push("latest")
			for push := range 2 {
				r.Advance(pause)
				r.Put(app, platform.Content)
				require.Empty(t, r.clean(untagged.Request{}).Digests, "tags %v, push %d after %v", tags, push, pause)
			}
			r.Advance(69 * time.Minute)
			require.Empty(t, r.clean(untagged.Request{}).Digests, "tags %v, pushes every %v", tags, pause)
			r.Advance(2 * time.Minute)
			require.Len(t, r.clean(untagged.Request{}).Digests, 1)
		}
	}
}

func TestCleanupDeletesOnlyWhatWasPreviewed(t *testing.T) {
	r := newRegistry(t, 1)
	first := r.push("latest")
	r.push("latest")
	preview := r.list()
	r.push("latest")
	r.push("latest")
	require.Equal(t, []digest.Digest{first.Digest}, r.clean(untagged.Request{Cleanup: preview.Cleanup}).Digests)
}

func TestCleanupNoticesANewReport(t *testing.T) {
	r := newRegistry(t, 1)
	for range 20 {
		r.push("latest")
	}
	last := r.push("latest")
	r.push("latest")
	result := r.clean(untagged.Request{Progress: func(int, int) { r.run(last) }})
	require.Len(t, result.Digests, 20)
	imagestest.RequireComplete(t, r.Store, app, last)
}

func TestCleanupIsUndoneAsAWholeOrFreesItsQuota(t *testing.T) {
	r := newRegistry(t, 1)
	r.SetRules(imagestest.Quota(policy.Quota{Name: "team", Prefix: "team", Bytes: 1 << 20}))
	other := r.push("latest")
	for range db.MaxHistory + 10 {
		imagestest.PutIndex(t, r.Store, app, "latest", r.push())
	}
	require.NoError(t, imagestest.DeleteManifest(t.Context(), r, app, other.Digest, "bob"))
	before := r.list()
	reasons := r.reasons()
	require.Equal(t, "latest", before.Images[58].FormerTag)
	for _, left := range []int{34, 9, 0} {
		require.Equal(t, left, r.clean(untagged.Request{Cleanup: before.Cleanup, By: "alice", Limit: 25}).Left)
	}
	reporter := usage.New(r.Store)
	deleted, err := reporter.Deleted(t.Context(), 100)
	require.NoError(t, err)
	require.Len(t, deleted, 2)
	require.Equal(t, []any{before.Cleanup, 59, "alice"}, []any{deleted[0].Cleanup, deleted[0].Manifests, deleted[0].By})

	r.Pass(2)
	_, err = untagged.Restore(t.Context(), r.Store, untagged.Request{Repository: app})
	require.NoError(t, err)
	require.Equal(t, reasons, r.reasons())

	freed := r.clean(untagged.Request{}).Bytes
	full, err := reporter.QuotasOf(t.Context(), app)
	require.NoError(t, err)
	_, err = gc.New(r.Store, gc.Options{}).FreeQuota(t.Context(), []string{app}, time.Time{})
	require.NoError(t, err)
	after, err := reporter.QuotasOf(t.Context(), app)
	require.NoError(t, err)
	require.Equal(t, before.Total.Bytes, freed)
	require.Less(t, after[0].Bytes, full[0].Bytes/10)
	_, err = untagged.Restore(t.Context(), r.Store, untagged.Request{Repository: app})
	require.ErrorIs(t, err, images.ErrNotDeleted)
}

// In random repositories, the list agrees with Store.Holds, and the sizes agree with Space.
func TestListAgreesWithHoldsAndSpace(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		r := newRegistry(t, 1)
		r.digestTagged = seed%2 == 0
		all := []*db.Manifest{r.push("kept")}
		for step := range 20 {
			tag := fmt.Sprint(random.IntN(3))
			some := all[random.IntN(len(all))]
			switch random.IntN(5) {
			case 0:
				all = append(all, r.push())
			case 1:
				platform := r.push()
				all = append(all, platform, imagestest.PutIndex(t, r.Store, app, tag, some, platform))
			case 2:
				all = append(all, imagestest.Attach(t, r.Store, app, some, fmt.Sprint("note", step)))
			case 3:
				r.Put(app, some.Content, images.DigestTag(some.Digest))
			default:
				all = append(all, r.push(tag))
			}
		}
		r.Advance(2 * time.Hour)
		listed := r.reasons()
		for _, m := range all {
			rec, err := r.DB().Records().Read(t.Context(), db.ManifestKey(app, m.Digest))
			require.NoError(t, err)
			h, err := r.Holds(t.Context(), images.HoldQuery{Repository: app, Digest: m.Digest, Record: rec})
			require.NoError(t, err)
			_, isListed := listed[m.Digest]
			require.Equal(t, h.IsUnheld(r.digestTagged), isListed, "seed %d", seed)
		}
		r.digestTagged = false // Space has no such choice.
		space := func() usage.Space {
			list, _, err := usage.New(r.Store).WithUntagged().Space(t.Context(), app, false)
			require.NoError(t, err)
			return list[0]
		}
		before := space()
		result := r.clean(untagged.Request{})
		require.Len(t, result.Digests, before.UntaggedImages, "seed %d", seed)
		require.Equal(t, before.Untagged, result.Bytes, "seed %d", seed)
		require.Equal(t, before.Bytes-before.Untagged, space().Bytes, "seed %d", seed)
		require.Empty(t, r.list().Images, "seed %d", seed)
	}
}

// Another registry pushes the image again after each storage operation of a cleanup.
func TestConcurrentPushWins(t *testing.T) {
	for name, push := range map[string]func(*images.Store, *db.Manifest) error{
		"tag": func(s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(t.Context(), app, images.PutManifest{Content: m.Content, Tags: []string{"stable"}})
			return err
		},
		"digest tag": func(s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(t.Context(), app, images.PutManifest{Content: m.Content, Tags: []string{images.DigestTag(m.Digest)}})
			return err
		},
		"digest": func(s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(t.Context(), app, images.PutManifest{Content: m.Content})
			return err
		},
	} {
		for operations := int64(1); ; operations++ {
			groups := imagestest.NewMemStore(1)
			pusher := imagestest.NewStore(t, groups, db.Options{})
			old := imagestest.PutImage(t, pusher, app, 1, "latest")
			imagestest.PutImage(t, pusher, app, 2, "latest")
			interrupted := imagestest.NewInterrupted(groups)
			cleaner := imagestest.NewStore(t, interrupted, db.Options{})
			pushed := make(chan error, 1)
			interrupted.Interrupt(operations, func() { pushed <- push(pusher, old) })
			_, err := untagged.Delete(t.Context(), cleaner, untagged.Request{Repository: app})
			require.NoError(t, err)
			if len(pushed) == 0 {
				require.Greater(t, operations, int64(10))
				break
			}
			require.NoError(t, <-pushed, "%s after %d operations", name, operations)
			stored, err := pusher.Manifest(t.Context(), app, old.Digest)
			require.NoError(t, err, "%s after %d operations", name, operations)
			imagestest.RequireComplete(t, pusher, app, stored)
		}
	}
}
