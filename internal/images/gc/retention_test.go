package gc_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestRetentionOfTags(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().SetRules(&policy.Rules{
		Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"n0"}}},
		Retention: []policy.Retention{{Name: "nightly", Repositories: policy.Patterns{"ci/**"}, Tags: policy.Patterns{"n*", "both"}, Newest: 2, Pulled: 10 * imagestest.Day}},
	})
	var list []*db.Manifest
	for i := range 6 {
		list = append(list, imagestest.PutImage(t, a.Store, "ci/app", uint64(i), fmt.Sprint("n", i)))
		imagestest.PutImage(t, a.Store, "other", uint64(i), fmt.Sprint("n", i))
		a.Advance(imagestest.Day)
	}
	a.Put("ci/app", list[2].Content, "stays")
	a.Advance(20 * imagestest.Day)
	a.Pulled("ci/app", list[3].Digest)
	require.NoError(t, a.StorePulls(t.Context()))
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"n1", "n2"}, a.Retain(), "n0 is immutable, n3 was pulled, n4 and n5 are the newest")
	_, err := a.Manifest(t.Context(), "ci/app", list[1].Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown, "nothing else needs it")
	_, err = a.Tagged(t.Context(), "ci/app", "stays")
	require.NoError(t, err, "another tag needs it")
	require.Len(t, imagestest.TagsOf(t, a.Store, "other"), 6)

	for reference, want := range map[string]gc.Deleter{
		"n1": gc.Rule, string(list[1].Digest): gc.Rule, "n3": gc.Nobody, string(list[3].Digest): gc.Nobody, "unknown": gc.Nobody,
	} {
		deleter, err := gc.New(a.Store, gc.Options{}).DeleterOf(t.Context(), "ci/app", reference)
		require.NoError(t, err)
		require.Equal(t, want, deleter, reference)
	}

	// Tags deleted by a rule can be undeleted, and the history names the rule.
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/app", Tag: "n1"})
	require.NoError(t, err)
	m, err := a.Tagged(t.Context(), "ci/app", "n1")
	require.NoError(t, err)
	require.Equal(t, list[1].Digest, m.Digest)
	tag, err := a.Tag(t.Context(), "ci/app", "n1")
	require.NoError(t, err)
	require.Equal(t, "(rule nightly)", tag.History[0].By)
	require.Empty(t, a.Retain(), "n1 is kept for a day, and no other tag is deleted in its place")
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"n1"}, a.Retain(), "it is as old as before")
	for range 2 {
		_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/app", Tag: "n1", By: "anna"})
		require.NoError(t, err)
		require.Empty(t, a.Retain())
		a.Advance(imagestest.Day)
		require.Equal(t, []string{"n1"}, a.Retain(), "retention applies again after every restore, by any user")
	}
	a.Advance(15 * imagestest.Day)
	require.Equal(t, []string{"n3"}, a.Retain(), "its pull is long ago")

	// A tag that is moved back to an earlier image counts as newly pushed.
	first, second := imagestest.PutImage(t, a.Store, "ci/back", 1, "n1"), imagestest.PutImage(t, a.Store, "ci/back", 2, "n2")
	a.Advance(imagestest.Day)
	imagestest.PutImage(t, a.Store, "ci/back", 3, "n1")
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/back", Tag: "n1"})
	require.NoError(t, err)
	a.Advance(time.Minute)
	imagestest.PutImage(t, a.Store, "ci/back", 4, "n3")
	a.Advance(20 * imagestest.Day)
	require.Equal(t, []string{"n2"}, a.Retain())
	_, err = a.Manifest(t.Context(), "ci/back", second.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	_, err = a.Manifest(t.Context(), "ci/back", first.Digest)
	require.NoError(t, err)

	// A restored repository has the same contents as before.
	for i := range 3 {
		imagestest.PutImage(t, a.Store, "ci/other", uint64(9-i), fmt.Sprint("n", i+1))
		a.Advance(time.Minute)
	}
	_, err = imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "ci/other"})
	require.NoError(t, err)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "ci/other"})
	require.NoError(t, err)
	a.Advance(10 * imagestest.Day)
	require.Equal(t, []string{"n1"}, a.Retain())
}

func TestRetentionNeedsEveryGroup(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "nightly", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 1}}})
	imagestest.PutImage(t, a.Store, "r", 1, "old")
	a.Advance(imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 2, "new")
	a.Groups.Stop(2)
	require.Error(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(e gc.Expired) { t.Errorf("%s went", &e) }))
	a.Groups.Start(2)
	require.Equal(t, []string{"old"}, a.Retain())
}

func TestRetentionByAgeReadsNoYoungTags(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "week", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Pulled: 7 * imagestest.Day}}})
	imagestest.PutImage(t, a.Store, "r", 1, "old")
	a.Advance(8 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 2, "young")
	var keys []string
	a.Groups.Count = func(_, key string) { keys = append(keys, key) }
	require.Equal(t, []string{"old"}, a.Retain())
	require.Contains(t, keys, format.RecordKey(db.TagKey("r", "old")))
	require.NotContains(t, keys, format.RecordKey(db.TagKey("r", "young")))
}

func TestRetentionRanksTagsOnlyIfOneIsOld(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.DB().SetRules(retentionRule(policy.Retention{Tags: policy.Patterns{"*"}, Newest: 1, Pulled: 7 * imagestest.Day}))
	imagestest.PutImage(t, a.Store, "r", 1, "first")
	a.Advance(5 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 2, "second")
	var reads atomic.Int64
	a.Groups.Count = func(_, key string) {
		if key == format.RecordKey(db.TagKey("r", "second")) {
			reads.Add(1)
		}
	}
	require.Empty(t, a.Retain())
	require.Zero(t, reads.Load())
	a.Advance(3 * imagestest.Day)
	require.Equal(t, []string{"first"}, a.Retain(), "the young tag displaces the old one")
	require.Positive(t, reads.Load())
}

func TestRetentionOfUntaggedManifests(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "sweep", Repositories: policy.Patterns{"**"}, Untagged: 7 * imagestest.Day}}})
	tagged := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	alone := imagestest.PutImage(t, a.Store, "r", 2)
	lost := imagestest.PutImage(t, a.Store, "r", 3, "moving")
	child := imagestest.PutImage(t, a.Store, "r", 4)
	imagestest.PutIndex(t, a.Store, "r", "index", child)
	signature := imagestest.Attach(t, a.Store, "r", tagged, "signature")
	a.Advance(5 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 5, "moving")
	a.Advance(3 * imagestest.Day)
	require.Equal(t, []string{string(alone.Digest)}, a.Retain())
	a.Advance(5 * imagestest.Day)
	require.Equal(t, []string{string(lost.Digest)}, a.Retain(), "it lost its tag eight days ago")
	for _, m := range []*db.Manifest{tagged, child, signature} {
		_, err := a.Manifest(t.Context(), "r", m.Digest)
		require.NoError(t, err)
	}
}

// Pull times are stored with a precision of one day. Despite this rounding, an untagged manifest is
// kept for the full period after its last pull.
func TestRetentionOfPulledDigests(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "sweep", Repositories: policy.Patterns{"**"}, Untagged: 2 * time.Hour}}})
	m := imagestest.PutImage(t, a.Store, "r", 1)
	for range 48 {
		a.Advance(time.Hour)
		a.Pulled("r", m.Digest)
		require.NoError(t, a.StorePulls(t.Context()))
		require.Empty(t, a.Retain())
	}
	a.Advance(2*imagestest.Day + 2*time.Hour)
	require.Equal(t, []string{string(m.Digest)}, a.Retain())
}

func retentionRule(r policy.Retention) *policy.Rules {
	r.Name, r.Repositories, r.Tags = "rule", policy.Patterns{"**"}, policy.Patterns{"*"}
	return &policy.Rules{Retention: []policy.Retention{r}}
}

// If a tag is pushed again while the rules are being applied, the tag is kept. This is true whether
// the rule would have deleted the tag with its image or only the tag.
func TestRetentionSparesConcurrentPush(t *testing.T) {
	for _, shared := range []bool{false, true} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		a.SetRules(retentionRule(policy.Retention{Pushed: imagestest.Day}))
		imagestest.PutImage(t, a.Store, "r", 1, "first")
		a.Advance(time.Minute)
		imagestest.PutImage(t, a.Store, "r", 2, "second")
		a.Advance(2 * imagestest.Day)
		if shared {
			imagestest.PutImage(t, a.Store, "r", 2, "new")
		}
		require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(e gc.Expired) {
			require.Equal(t, "first", e.Tag)
			imagestest.PutImage(t, a.Store, "r", 2, "second")
		}))
		require.Contains(t, imagestest.TagsOf(t, a.Store, "r"), "second")
	}
}

// A pull that precedes the review of its repository counts, even if it is stored during the review.
func TestRetentionSparesPullThatIsStoredMeanwhile(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Pushed: imagestest.Day, Untagged: imagestest.Day}))
	imagestest.PutImage(t, a.Store, "first", 1, "old")
	imagestest.PutImage(t, a.Store, "second", 2, "old")
	pulled := imagestest.PutImage(t, a.Store, "second", 3)
	a.Advance(3 * imagestest.Day)
	var deleted []string
	require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(e gc.Expired) {
		deleted = append(deleted, e.Repository+":"+e.Tag)
		if e.Repository == "first" {
			a.Pulled("second", pulled.Digest)
		} else {
			require.NoError(t, a.StorePulls(t.Context()))
		}
	}))
	require.Equal(t, []string{"first:old", "second:old"}, deleted)
}

func TestFailedPushDoesNotCountAsNewest(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1}))
	imagestest.PutImage(t, a.Store, "r", 1, "release")
	a.Advance(time.Minute)
	records := a.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.TagsList("r"), format.Add("interrupted", records.Now())))
	require.Empty(t, a.Retain())
}

func TestUntaggedManifestsInUseStay(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Untagged: time.Hour}))
	child := imagestest.PutImage(t, a.Store, "r", 1)
	inner := a.Put("r", imagestest.Index(t, imagestest.PointTo(child)))
	a.Put("r", imagestest.Index(t, imagestest.PointTo(inner)))
	a.Pulled("r", child.Digest)
	require.NoError(t, a.StorePulls(t.Context()))
	pinned := imagestest.PutImage(t, a.Store, "r", 2)
	a.Put("r", pinned.Content, images.DigestTag(pinned.Digest))
	repushed := imagestest.PutImage(t, a.Store, "r", 3)
	a.Advance(5 * time.Minute) // too early to rewrite the record
	a.Put("r", repushed.Content)
	a.Advance(58 * time.Minute)
	require.Empty(t, a.Retain())
	a.Advance(time.Hour)
	require.Equal(t, []string{string(repushed.Digest)}, a.Retain())
}

// When the image with the digest sha256:HEX is deleted or restored, the tag sha256-HEX is deleted
// or restored too. This holds whether the tag points to the image itself or to a list of the
// image's referrers.
func TestDigestTagGoesWithItsImage(t *testing.T) {
	for _, remove := range []func(*imagestest.Registry){
		func(a *imagestest.Registry) { require.Equal(t, []string{"v1"}, a.Retain()) },
		func(a *imagestest.Registry) {
			_, err := imagestest.AsAdmin(a, "").RemoveImage(t.Context(), images.RemoveImage{Repository: "r", Tag: "v1"})
			require.NoError(t, err)
		},
	} {
		for _, list := range []bool{false, true} {
			a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
			a.SetRules(retentionRule(policy.Retention{Newest: 1}))
			image := imagestest.PutImage(t, a.Store, "r", 1, "v1")
			content := image.Content
			if list {
				content = imagestest.Index(t, imagestest.PointTo(imagestest.Attach(t, a.Store, "r", image, "signature")))
			}
			imagestest.PutImage(t, a.Store, "r", 2, "v2")
			a.Put("r", content, images.DigestTag(image.Digest))
			before := imagestest.TagsOf(t, a.Store, "r")

			remove(a)
			require.Equal(t, []string{"v2"}, imagestest.TagsOf(t, a.Store, "r"))
			_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
			require.NoError(t, err)
			require.Equal(t, before, imagestest.TagsOf(t, a.Store, "r"))

			require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", image.Digest, ""))
			a.Pass(imagestest.Long)
			require.Len(t, slices.Collect(a.Existing("manifest:")), 1)
		}
	}
}

// As long as an index needs the manifest of a platform, a rule deletes only that manifest's tag.
// The tag must stay restorable when a user then deletes the index.
func TestCollectNowSparesExpiredTagOfPlatform(t *testing.T) {
	for _, includeExpired := range []bool{false, true} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		a.SetRules(retentionRule(policy.Retention{Newest: 1}))
		platform := imagestest.PutImage(t, a.Store, "r", 1, "1-amd64")
		a.Advance(time.Minute)
		index := imagestest.PutIndex(t, a.Store, "r", "1", platform)
		a.Advance(2 * time.Hour)
		require.Equal(t, []string{"1-amd64"}, a.Retain())
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))

		_, err := gc.New(a.Store, gc.Options{}).Run(t.Context(), gc.RunOptions{Now: true, IncludeExpired: includeExpired})
		require.NoError(t, err)
		if !includeExpired {
			_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "1-amd64"})
			require.NoError(t, err)
			imagestest.RequireComplete(t, a.Store, "r", platform)
			require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "1-amd64", ""))
			a.Pass(imagestest.Long)
		}
		require.Empty(t, slices.Collect(a.Existing("manifest:")))
	}
}

func TestCollectNowSparesExpiredImages(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1}))
	index := imagestest.PutIndex(t, a.Store, "r", "old", imagestest.PutImage(t, a.Store, "r", 1))
	signature := imagestest.Sign(t, a.Store, "r", index, ".sig", 2)
	a.Advance(2 * time.Hour)
	imagestest.PutImage(t, a.Store, "r", 3, "new")
	collect := func(includeExpired bool) gc.Collected {
		done, err := gc.New(a.Store, gc.Options{}).Collect(t.Context(), gc.CollectOptions{
			RunOptions: gc.RunOptions{Now: true, IncludeExpired: includeExpired},
			Stage:      func(gc.Stage) {}, Expired: func(gc.Expired) {}, Compact: func(context.Context) error { return nil },
		})
		require.NoError(t, err)
		return done
	}
	for range 2 {
		done := collect(false)
		require.Zero(t, done.Erased+done.Manifests+done.Blobs)
		require.NotZero(t, done.FreeBy)
		a.Advance(time.Hour)
	}
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "old"})
	require.NoError(t, err)
	imagestest.RequireComplete(t, a.Store, "r", index)
	imagestest.RequireComplete(t, a.Store, "r", signature)

	a.Advance(imagestest.Day)
	require.Equal(t, 4, collect(true).Blobs)
}

// A push by digest is the first step of the push of an index, so it protects an image whose tag
// expires.
func TestRetentionSparesPushByDigest(t *testing.T) {
	for name, test := range map[string]struct {
		rule    policy.Retention
		expired []string
	}{
		"newest":   {policy.Retention{Newest: 1}, nil},
		"pulled":   {policy.Retention{Newest: 1, Pulled: 30 * imagestest.Day}, nil},
		"untagged": {policy.Retention{Newest: 1, Untagged: 7 * imagestest.Day}, []string{"old"}},
	} {
		t.Run(name, func(t *testing.T) {
			a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
			a.SetRules(retentionRule(test.rule))
			old := imagestest.PutImage(t, a.Store, "r", 1, "old")
			if test.rule.Pulled > 0 { // otherwise, both pushes happen within db.Options.Renewal
				a.Advance(40 * imagestest.Day)
			}
			imagestest.PutImage(t, a.Store, "r", 2, "new")
			a.Put("r", old.Content)
			require.Equal(t, test.expired, a.Retain())
			_, err := a.Manifest(t.Context(), "r", old.Digest)
			require.NoError(t, err)

			a.Advance(40 * imagestest.Day)
			require.Len(t, a.Retain(), 1)
			_, err = a.Manifest(t.Context(), "r", old.Digest)
			require.ErrorIs(t, err, images.ErrManifestUnknown, "no index has followed")
		})
	}
}

// The command garbage-collect sees a pull that the serving registry has not stored yet.
func TestRetentionAwaitsPullsOfOtherProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups, shift := imagestest.NewMemStore(1), time.Until(images.ClockFloor)+imagestest.Day // synctest's clock starts in 2000
		open := func(days int) *images.Store {
			now := func() time.Time { return time.Now().Add(shift + time.Duration(days)*imagestest.Day) }
			return imagestest.Open(t, groups, store.Options{Now: now}, db.Options{Now: now, Rules: retentionRule(policy.Retention{Pulled: 30 * imagestest.Day})})
		}
		earlier := open(0)
		pulled := imagestest.PutImage(t, earlier, "r", 1, "pulled")
		imagestest.PutImage(t, earlier, "r", 2, "unused")
		server, command := open(40), open(40)
		defer gc.New(server, gc.Options{}).Start()()

		server.Pulled("r", pulled.Digest)
		require.NoError(t, gc.New(command, gc.Options{AwaitPulls: true}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
		require.Equal(t, []string{"pulled"}, imagestest.TagsOf(t, server, "r"))
	})
}

// Earlier releases recorded a retention rule only in the tags that it deleted, not in the manifest.
func TestCollectNowSparesImagesThatEarlierReleasesExpired(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1}))
	index := imagestest.PutIndex(t, a.Store, "r", "old", imagestest.PutImage(t, a.Store, "r", 1))
	a.Advance(2 * time.Hour)
	imagestest.PutImage(t, a.Store, "r", 2, "new")
	require.Equal(t, []string{"old"}, a.Retain())
	rec, err := a.DB().Records().Read(t.Context(), db.ManifestKey("r", index.Digest))
	require.NoError(t, err)
	require.True(t, db.Expired(rec))
	rec.Attrs = map[string][]byte{db.AttrManifest: rec.Attrs[db.AttrManifest]}
	require.NoError(t, a.DB().Records().Reset(t.Context(), rec))

	imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "old"})
	require.NoError(t, err)
	imagestest.RequireComplete(t, a.Store, "r", index)
}

// The rule "untagged" deletes the platforms of an index that expires. It leaves the platforms of an
// index that a user has deleted to garbage collection, which can then free their space immediately.
func TestUntaggedPlatforms(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1, Untagged: imagestest.Day}))
	platform := imagestest.PutImage(t, a.Store, "r", 1)
	imagestest.PutIndex(t, a.Store, "r", "v1", platform)
	deleted := imagestest.PutIndex(t, a.Store, "r", "v2", imagestest.PutImage(t, a.Store, "r", 2))
	a.Advance(2 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 3, "v3")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", deleted.Digest, ""))
	require.Equal(t, []string{string(platform.Digest), "v1"}, a.Retain())
	done := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
	require.Equal(t, 2, done.RemovedManifests)
}

// Tags move at random among a few images, and also return to them between two runs of retention.
func TestUntaggedCountsFromLossOfLastTag(t *testing.T) {
	const period, interval = 2 * imagestest.Day, 6 * time.Hour
	for seed := range longtest.Seeds(6) {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		a := imagestest.NewRegistry(t, imagestest.NewMemStore([]uint32{1, 2, 3}[:1+seed%2*2]...))
		a.SetRules(retentionRule(policy.Retention{Untagged: period}))
		tags, lastTagged := map[string]string{}, map[string]time.Time{}
		for range 60 {
			for range 2 {
				tag := []string{"latest", "stable"}[random.IntN(10)/9]
				tags[tag] = string(imagestest.PutImage(t, a.Store, "r", random.Uint64N(20), tag).Digest)
				a.Advance(interval / 2)
				for _, d := range tags {
					lastTagged[d] = a.Now
				}
			}
			for _, d := range a.Retain() {
				require.GreaterOrEqual(t, a.Now.Sub(lastTagged[d]), period, "seed %d: deleted early", seed)
				delete(lastTagged, d)
			}
			for _, at := range lastTagged {
				require.LessOrEqual(t, a.Now.Sub(at), period+interval, "seed %d: not deleted", seed)
			}
		}
		a.Retain()
		sightings, err := a.Records().List(t.Context(), db.UntaggedList("r"))
		require.NoError(t, err)
		require.LessOrEqual(t, sightings.Len(), len(lastTagged), "deleted images leave the list")
	}
}

// A push can set its tag long after it has added the back-reference.
func TestUntaggedAllowsForSlowPush(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Untagged: imagestest.Day}))
	m := imagestest.PutImage(t, a.Store, "r", 1, "latest")
	a.Advance(30 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 2, "latest")
	announcement := format.Add(db.TagBackref("latest"), a.Records().Now())
	require.NoError(t, a.Records().Append(t.Context(), db.BackrefList("r", m.Digest), announcement))
	a.Advance(time.Hour)
	require.Empty(t, a.Retain())
	a.Advance(2 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 3, "latest")
	require.Empty(t, a.Retain(), "the image may have had the tag until now")
}

// A backup reads the sightings later than the tags, so a restore can load one for a tagged image.
func TestUntaggedIgnoresSightingOfTaggedImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Untagged: 7 * imagestest.Day}))
	m := imagestest.PutImage(t, a.Store, "r", 1, "latest")
	a.Advance(imagestest.Day)
	sighting := format.Add(db.PackDigest(m.Digest), a.Records().Now())
	require.NoError(t, a.Records().Append(t.Context(), db.UntaggedList("r"), sighting))
	a.Advance(30 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 2, "latest")
	require.Empty(t, a.Retain())
	a.Advance(8 * imagestest.Day)
	imagestest.PutImage(t, a.Store, "r", 3, "latest")
	require.Equal(t, []string{string(m.Digest)}, a.Retain())
}

func TestPeriodsCountFromImport(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1, Pushed: 30 * imagestest.Day}))
	for i, tag := range []string{"newest", "old", "restored"} {
		_, err := a.PutManifest(t.Context(), "r", images.PutManifest{
			Content: imagestest.PutImage(t, a.Store, "r", uint64(i)).Content, Tags: []string{tag}, By: images.ByDistribution, Pushed: a.Now.AddDate(-1-i, 0, 0),
		})
		require.NoError(t, err)
	}
	a.Advance(10 * imagestest.Day)
	require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "restored", "anna"))
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "restored", By: "anna"})
	require.NoError(t, err)
	a.Advance(19 * imagestest.Day)
	require.Empty(t, a.Retain())
	a.Advance(2 * imagestest.Day)
	require.Equal(t, []string{"old", "restored"}, a.Retain())
}

func TestRetentionContinuesPastADamagedCatalog(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	imagestest.PutImage(t, a.Store, "app", 1, "1")
	a.Pass(1)
	imagestest.PutImage(t, a.Store, "app", 2, "2")
	a.Pass(48)
	a.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "newest", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 1}}})
	records := a.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.CatalogList, format.Add("lost", records.Now())))
	a.Groups.FlipLastBit(db.CatalogList)

	err := gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {})
	require.ErrorIs(t, err, store.ErrSkipped)
	require.Equal(t, []string{"2"}, imagestest.TagsOf(t, a.Store, "app"))
}
