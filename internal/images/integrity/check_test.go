package integrity_test

import (
	"context"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

var sparse = db.Validation{Platforms: "list", List: []db.Platform{{OS: "linux", Architecture: "amd64"}}}

// Purged content no longer counts towards a quota.
func TestCheckAfterAPurge(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "all", Repositories: policy.Patterns{"**"}, Bytes: 1 << 40}}})
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	imagestest.PutImage(t, a.Store, "r", 2, "v2")
	a.Advance(48 * time.Hour)
	_, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
	require.NoError(t, err)
	a.Advance(48 * time.Hour)
	require.Empty(t, a.Fsck(false))
}

// The check finds no problems in an undamaged registry, at any stage in the life of its objects.
func TestCheckOfAHealthyRegistry(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().Options().Validation = sparse
	a.DB().SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "all", Repositories: policy.Patterns{"**"}, Bytes: 1 << 40}}})
	for hour := range 30 {
		if hour%7 == 0 && hour < 15 {
			a.EveryKind(hour / 7)
		}
		require.Empty(t, a.Fsck(true), "hour %d", hour)
		if hour%5 == 0 {
			require.Empty(t, a.Fsck(false, func(o *integrity.Options) { o.Grace, o.Memory, o.InPasses = 0, 5000, hour%2 == 0 }), "hour %d, in parts", hour)
		}
		a.Pass(1)
	}
}

// An undelete writes the record of an image and the image's list entries at the same time. If an
// check finds only the list entries, it must not remove them, because the record may still arrive.
func TestCheckDuringAnUndelete(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	a.Advance(5 * time.Hour)
	records := a.DB().Records()
	rec, err := records.Read(t.Context(), db.ManifestKey("r", m.Digest))
	require.NoError(t, err)
	require.NoError(t, records.Append(t.Context(), db.ManifestsList("r"), format.Add(db.PackDigest(m.Digest), rec.Timestamp.Next())))
	_ = a.Fsck(true)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.NoError(t, err)
	a.Advance(5 * time.Hour)
	require.Empty(t, a.Fsck(true))
}

// A deletion schedules its review before it removes the tags. If a check read the scheduled reviews
// just before the deletion, the check must not report that review as missing.
func TestCheckWhileAnImageIsDeleted(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := a.Attach("r", digest.FromString("no image"), 1) // every check must find out whether this manifest is garbage
	a.Put("r", m.Content, "v1")
	a.Pass(imagestest.Long)
	lists := 0
	require.Empty(t, a.Fsck(false, func(o *integrity.Options) {
		o.Parallel = 1
		o.Throttle = func(context.Context, int) error { lists++; return nil }
	}))
	require.NotZero(t, lists)
	require.Empty(t, a.Fsck(false, func(o *integrity.Options) {
		o.Parallel = 1
		o.Throttle = func(context.Context, int) error {
			if lists--; lists != 0 {
				return nil
			}
			a.Groups.Count = func(op, key string) { // stop when the tag is deleted but the manifest is not yet
				a.Groups.Down[1] = op == "write" && key == db.TagsList("r")
			}
			require.Error(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
			a.Groups.Count = nil
			a.Groups.Start(1)
			return nil
		}
	}))
	require.Negative(t, lists, "it has read them once more")
	a.Pass(imagestest.Long)
	_, err := a.Manifest(t.Context(), "r", m.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown, "garbage collection completes the deletion")
}

// A push adds a name to a list before it writes the record. A check that sees this intermediate
// state must not disturb the first push to a repository.
func TestCheckDuringTheFirstPush(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	records := a.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.CatalogList, format.Add("r", records.Now())))
	a.Advance(imagestest.Long * time.Hour)
	name := db.PackDigest(digest.FromString("pushed"))
	require.NoError(t, records.Append(t.Context(), db.ManifestsList("r"), format.Add(name, records.Now())))
	require.Empty(t, a.Fsck(true))
	list, err := records.List(t.Context(), db.ManifestsList("r"))
	require.NoError(t, err)
	require.True(t, list.Has(name))
}

// A push can set a tag while a deletion removes the manifest, and fail before it restores the
// manifest. The next pull restores it, but only while the manifest's layers are still there.
func TestCheckOfATagWhoseManifestIsDeleted(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	records := a.DB().Records()
	tag, err := records.Read(t.Context(), db.TagKey("r", "v1"))
	require.NoError(t, err)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	tag.Timestamp = records.Now()
	require.NoError(t, records.Append(t.Context(), db.TagsList("r"), format.Add("v1", tag.Timestamp)))
	require.NoError(t, records.Write(t.Context(), tag))
	a.Advance(5 * time.Hour)
	require.NotContains(t, problemsOf(a), "tag without manifest")

	_, references, err := a.References(m.Content, m.MediaType)
	require.NoError(t, err)
	require.NoError(t, a.DeleteBlob(t.Context(), "r", references[0].Digest))
	require.Contains(t, problemsOf(a), "tag without manifest")
	require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "v1", ""))
	require.NotContains(t, problemsOf(a), "tag without manifest")
}

// The check reads a list before it reads the records, so it can miss the entry of a tag that was
// just undeleted. The timestamp of such a tag is old, and only its Mtime shows that it is new.
func TestCheckToleratesAnUnlistedTagAfterAnUndelete(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	imagestest.PutImage(t, a.Store, "r", 1, "v1")
	require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "v1", ""))
	a.Advance(5 * time.Hour)
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	a.Groups.Lose(t, db.TagsList("r"))
	require.NotContains(t, problemsOf(a), "unlisted tag")
	a.Advance(5 * time.Hour)
	require.Contains(t, problemsOf(a), "unlisted tag")
}

// problemsOf runs a check without repairs, and returns the kinds of problems that it finds.
func problemsOf(a *imagestest.Registry) (problems []string) {
	for _, f := range a.Fsck(false) {
		problems = append(problems, string(f.Problem))
	}
	return problems
}
