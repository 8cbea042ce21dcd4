package follow_test

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestFollowsSelectedImagesWithAttachments(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		child := source.push("shop/app")
		index := imagestest.PutIndex(t, source.Store, "shop/app", "v1", child, source.push("shop/app"))
		sbom := imagestest.Attach(t, source.Store, "shop/app", child, "sbom")
		signature := imagestest.Sign(t, source.Store, "shop/app", index, ".sig", 1<<40)
		nightly := source.push("shop/app", "nightly")
		imagestest.Sign(t, source.Store, "shop/app", nightly, ".sig", 2<<40)
		source.push("other", "v1")

		var order []string
		f := local.follow(source, func(o *follow.Options) {
			o.Repositories, o.Tags, o.Into = []string{"shop/**"}, []string{"v*"}, "hq"
			o.Changed = func(_, tag string, _ digest.Digest, _ bool) { order = append(order, tag) }
		})
		require.Equal(t, 2, pass(t, f).Tags)
		signatureTag := images.DigestTag(index.Digest) + ".sig"
		require.Equal(t, map[string]digest.Digest{"hq/shop/app:v1": index.Digest, "hq/shop/app:" + signatureTag: signature.Digest}, local.tags())
		require.Equal(t, []string{signatureTag, "v1"}, order)
		require.True(t, local.has("hq/shop/app", sbom.Digest))

		local.clock.advance(48 * time.Hour)
		pass(t, f)
		late := imagestest.Attach(t, source.Store, "shop/app", index, "late signature")
		unwanted := imagestest.Attach(t, source.Store, "shop/app", nightly, "signature")
		local.clock.advance(time.Hour)
		pass(t, f)
		require.True(t, local.has("hq/shop/app", late.Digest))
		require.False(t, local.has("hq/shop/app", unwanted.Digest))

		require.NoError(t, source.StorePulls(t.Context()))
		overview, err := source.Overview(t.Context(), "shop/app")
		require.NoError(t, err)
		require.Zero(t, overview.Pulled, "the follower's reads are not pulls")
	})
}

func TestFollowedRepositoryHasOneWriter(t *testing.T) {
	source, local := twoSites(t)
	ctx := t.Context()
	m := source.push("app", "v1")
	source.push("ours", "v1")
	own := local.push("ours", "v1")
	f := local.follow(source)
	require.Contains(t, told(f.Pass(ctx)), "ours it has local images")
	require.Equal(t, map[string]digest.Digest{"app:v1": m.Digest, "ours:v1": own.Digest}, local.tags())

	_, put := local.PutManifest(ctx, "app", images.PutManifest{Content: m.Content, Tags: []string{"v2"}})
	_, removeImage := imagestest.AsAdmin(local, "").RemoveImage(ctx, images.RemoveImage{Repository: "app", Tag: "v1", DryRun: true})
	_, removeRepository := imagestest.AsAdmin(local, "").RemoveRepository(ctx, images.RemoveRepository{Repository: "app"})
	for _, err := range []error{
		put, removeImage, removeRepository,
		imagestest.DeleteTag(ctx, local, "app", "v1", "alice"), imagestest.DeleteManifest(ctx, local, "app", m.Digest, ""), local.DeleteBlob(ctx, "app", m.Digest),
	} {
		require.ErrorIs(t, err, images.ErrDenied)
		require.ErrorContains(t, err, "app follows app at "+source.url)
	}
	second := local.follow(source, func(o *follow.Options) { o.Name = "second" })
	require.Contains(t, told(second.Pass(ctx)), `it already follows app of the source "hq"`)
}

// A source that knows the digest of a private layer must not make that layer readable elsewhere.
func TestPrivateLayersAreNotMounted(t *testing.T) {
	source, local := twoSites(t)
	secret := imagestest.PutBlob(t, local.Store, "private", []byte("secret"))
	imagestest.PutBlob(t, source.Store, "app", []byte("secret"))
	imagestest.Put(t, source.Store, "app", imagestest.Image(t, secret, func(*v1.Manifest) {}), "v1")
	source.disk.Lose(t, "blob:"+string(secret.Digest))
	require.Equal(t, 1, local.follow(source).Pass(t.Context()).Problems)
	_, err := local.Blob(t.Context(), "app", secret.Digest)
	require.ErrorIs(t, err, images.ErrBlobUnknown)
}

// A followed repository refuses pushes and imports, so only the follower can restore what the
// storage has lost.
func TestResumeFetchesLostContent(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx := t.Context()
		child, lostChild, lostImage, deleted := source.push("app"), source.push("app"), source.push("app", "v2"), source.push("app", "old")
		imagestest.PutIndex(t, source.Store, "app", "v1", child, lostChild)
		keep := func(o *follow.Options) { o.Deletions = false }
		pass(t, local.follow(source, keep))
		require.NoError(t, imagestest.DeleteManifest(ctx, source, "app", deleted.Digest, ""))
		layer := child.Document().Layers[0].Digest
		for _, key := range []string{
			db.BlobKey(layer), db.BlobKey(deleted.Document().Layers[0].Digest),
			db.ManifestKey("app", lostChild.Digest), db.ManifestKey("app", lostImage.Digest),
		} {
			local.disk.Lose(t, key)
		}
		local.mount(local.disk)
		_, err := follow.Resume(ctx, local.Store, "hq", follow.Selection{})
		require.NoError(t, err)

		// The request survives a failed pass and a restart.
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.Contains(r.URL.Path, "/blobs/") {
				http.NotFound(w, r)
			} else {
				registry.ServeHTTP(w, r)
			}
		})
		require.Contains(t, told(local.follow(source, keep).Pass(ctx)), string(layer))
		source.intercept(nil)
		pass(t, local.follow(source, keep)) // an image that the source has deleted cannot be restored, and is no problem
		_, err = local.Blob(ctx, "app", layer)
		require.NoError(t, err)
		require.True(t, local.has("app", lostChild.Digest))
		require.True(t, local.has("app", lostImage.Digest))
		owner, err := local.Owner(ctx, "app")
		require.NoError(t, err)
		require.False(t, owner.Repair, "later passes do not repeat the check")
	})
}

func TestListedTagThatIsNotServedIsReported(t *testing.T) {
	t.Parallel()
	c := new(clock)
	source, local := newSite(t, c, true), newSite(t, c, false)
	source.push("app", "v1")
	source.intercept(rewrite("/tags/list", `"v1"`, `"v1","v2"`))
	f := local.follow(source)
	status := f.Pass(t.Context())
	require.Contains(t, told(status), "tag v2: the source lists it, but does not serve it")
	require.Zero(t, status.Synced)
	require.Equal(t, source.tags(), local.tags())
	source.intercept(nil) // as if the tag was deleted during the first pass
	pass(t, f)
}

func TestIndexIsCopiedWithThePlatformsThatTheSourceHas(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		amd, arm := source.push("app"), source.push("app")
		index := imagestest.PutIndex(t, source.Store, "app", "v1", amd, arm)
		imagestest.PutIndex(t, source.Store, "app", "hollow", arm)
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.HasSuffix(r.URL.Path, "/manifests/"+string(arm.Digest)) {
				http.Error(w, `{"errors":[{"code":"MANIFEST_UNKNOWN"}]}`, http.StatusNotFound)
			} else {
				registry.ServeHTTP(w, r)
			}
		})
		f := local.follow(source)
		require.Contains(t, told(f.Pass(t.Context())), "tag hollow: the source has none of the images")
		require.Equal(t, map[string]digest.Digest{"app:v1": index.Digest}, local.tags())

		require.NoError(t, imagestest.DeleteTag(t.Context(), source, "app", "hollow", ""))
		source.intercept(nil)
		local.clock.advance(time.Hour)
		pass(t, f)
		require.True(t, local.has("app", arm.Digest))
	})
}

func TestDeletionsAreOptIn(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx := t.Context()
		untagged, deleted := source.push("app", "untagged"), source.push("app", "deleted")
		source.push("app", "stays")
		keeping := local.follow(source, func(o *follow.Options) { o.Deletions = false })
		pass(t, keeping)
		require.NoError(t, imagestest.DeleteTag(ctx, source, "app", "untagged", ""))
		require.NoError(t, imagestest.DeleteManifest(ctx, source, "app", deleted.Digest, ""))
		require.Equal(t, 2, pass(t, keeping).Kept)
		require.Len(t, local.tags(), 3)

		require.Equal(t, 1, pass(t, local.follow(source)).Tags)
		require.Equal(t, source.tags(), local.tags())
		require.True(t, local.has("app", untagged.Digest))
		require.False(t, local.has("app", deleted.Digest))
	})
}

// A leaked secret must be removable from the follower, even while the source still serves it.
func TestPurgedImageIsNotCopiedAgain(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		leaked := source.push("app", "leaked")
		source.push("app", "clean")
		f := local.follow(source)
		pass(t, f)
		_, err := gc.New(local.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "app", Digest: leaked.Digest, By: "(purge)"})
		require.NoError(t, err)
		for _, f := range []*follow.Follower{f, local.follow(source)} {
			pass(t, f)
			require.False(t, local.has("app", leaked.Digest))
		}
		imagestest.Put(t, source.Store, "app", leaked.Content, "again")
		require.Contains(t, fmt.Sprint(f.Pass(t.Context()).Details), "was purged")
		require.False(t, local.has("app", leaked.Digest), "a new tag does not bring it back")
		require.NoError(t, imagestest.DeleteTag(t.Context(), source, "app", "again", ""))

		fixed := source.push("app", "leaked")
		pass(t, f)
		require.Equal(t, fixed.Digest, local.tags()["app:leaked"])
	})
}

func TestUndeletePausesTag(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx := t.Context()
		source.pushMany("app", 2)
		f := local.follow(source)
		pass(t, f)
		before := local.tags()
		require.NoError(t, imagestest.DeleteManifest(ctx, source, "app", before["app:v0"], ""))
		source.push("app", "v1")
		pass(t, f)
		local.clock.advance(23 * time.Hour)
		pass(t, f)
		for _, tag := range []string{"v0", "v1"} {
			_, err := local.Undelete(ctx, images.Undelete{Repository: "app", Tag: tag})
			require.NoError(t, err)
		}
		require.Equal(t, 2, pass(t, f).Paused)
		source.push("app", "v1")
		pass(t, f)
		require.Equal(t, before, local.tags())

		_, err := follow.Resume(ctx, local.Store, "hq", follow.Selection{})
		require.NoError(t, err)
		require.Zero(t, pass(t, f).Paused)
		require.Equal(t, source.tags(), local.tags())
	})
}

func TestUnusualChangesNeedConfirmation(t *testing.T) {
	longtest.Skip(t)
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx := t.Context()
		source.pushMany("app", 32)
		pass(t, local.follow(source))
		deleteTags := func(from, to int) {
			for i := from; i < to; i++ {
				require.NoError(t, imagestest.DeleteTag(ctx, source, "app", fmt.Sprint("v", i), ""))
			}
		}
		source.pushMany("app", 4)
		pass(t, local.follow(source))
		local.clock.advance(25 * time.Hour) // these moves no longer count towards the limit
		deleteTags(24, 32)
		pass(t, local.follow(source))

		// The count of recent changes survives a restart. New tags need no confirmation, and do not
		// raise the limit on changes.
		local.clock.advance(23 * time.Hour)
		f := local.follow(source)
		before := local.tags()
		deleteTags(23, 24)
		source.push("app", "v0")
		require.Equal(t, 2, f.Pass(ctx).Held)
		require.Equal(t, before, local.tags())
		source.pushMany("new", 20)
		local.clock.advance(48 * time.Hour)
		status := f.Pass(ctx)
		require.Contains(t, told(status), `run "follow confirm hq"`)
		require.Zero(t, status.Synced)
		require.Len(t, local.tags(), len(before)+20)

		confirmed, err := follow.Confirm(ctx, local.Store, "hq", false)
		require.NoError(t, err)
		require.Equal(t, []string{"app:v0", "app:v23"}, confirmed)
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
	})
}

func TestSourceThatLosesDataDamagesNothing(t *testing.T) {
	longtest.Skip(t)
	notFound := func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/tags/list"):
			fmt.Fprint(w, `{"name":"app","tags":["other"]}`)
		case strings.Contains(r.URL.Path, "/manifests/"), strings.Contains(r.URL.Path, "/_elliptics/"):
			http.NotFound(w, r)
		default:
			registry.ServeHTTP(w, r)
		}
	}
	authorize := func(source *site, grant api.Grant, err error) {
		source.restart(source.disk, api.Options{Authorize: func(*http.Request, []api.Access) (api.Grant, error) { return grant, err }})
	}
	for name, test := range map[string]struct {
		lose func(source *site, backup *imagestest.MemStore)
		told string
	}{
		"empty disk": {func(s *site, _ *imagestest.MemStore) { s.mount(imagestest.NewMemStore(1)) }, "app the source no longer offers it"},
		"empty disk and a new push": {func(s *site, _ *imagestest.MemStore) {
			s.mount(imagestest.NewMemStore(1))
			s.push("app", "v0")
		}, "wait for confirmation: 12"},
		"old backup": {(*site).mount, "wait for confirmation: 12"},
		"hidden repository": {func(s *site, _ *imagestest.MemStore) {
			authorize(s, api.Grant{Visible: func(string) bool { return false }}, nil)
		}, "app the source no longer offers it"},
		"refused login": {func(s *site, _ *imagestest.MemStore) {
			authorize(s, api.Grant{}, &api.Refusal{Status: http.StatusForbidden, Message: "denied"})
		}, "check the login"},
		"404 from a proxy": {func(s *site, _ *imagestest.MemStore) { s.intercept(notFound) }, "404"},
	} {
		t.Run(name, func(t *testing.T) {
			eachSource(t, func(t *testing.T, source, local *site) {
				source.pushMany("app", 6)
				backup := source.backup()
				source.pushMany("app", 12)
				f := local.follow(source)
				pass(t, f)
				before, disk := local.tags(), source.disk

				test.lose(source, backup)
				for _, f := range []*follow.Follower{f, f, local.follow(source), local.follow(source, withRetention)} {
					local.clock.advance(25 * time.Hour)
					require.Contains(t, told(f.Pass(t.Context())), test.told)
					require.Equal(t, before, local.tags())
				}

				source.mount(disk)
				source.intercept(nil)
				source.push("app", "v0")
				pass(t, f)
				require.Equal(t, source.tags(), local.tags(), "a repaired source needs no confirmation")
			})
		})
	}
}

// A source that runs this program reveals when its tags changed, so the follower notices even a
// single tag that goes back to an older image.
func TestRegressionNeedsConfirmation(t *testing.T) {
	source, local := twoSites(t)
	ctx := t.Context()
	source.pushMany("app", 20)
	_, err := source.ID(ctx) // the backup includes the ID
	require.NoError(t, err)
	backup := source.backup()
	moved, lost := source.push("app", "v0"), source.push("app", "lost")
	f := local.follow(source, func(o *follow.Options) { o.Deletions = false })
	pass(t, f)
	source.mount(backup)
	forward := source.push("app", "v1")
	status := f.Pass(ctx)
	require.Equal(t, 2, status.Held)
	require.Contains(t, told(status), "app:v0 the source has gone back to an older image")
	require.Equal(t, moved.Digest, local.tags()["app:v0"])
	require.Equal(t, forward.Digest, local.tags()["app:v1"])

	local.confirm()
	want := source.tags()
	want["app:lost"] = lost.Digest
	for _, f := range []*follow.Follower{f, f, local.follow(source, func(o *follow.Options) { o.Deletions = false })} {
		require.Equal(t, 1, pass(t, f).Kept)
		require.Equal(t, want, local.tags())
	}
}

func TestChangedFilterDeletesNothing(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		source.pushMany("a", 2)
		source.pushMany("b", 2)
		pass(t, local.follow(source))
		status := local.follow(source, func(o *follow.Options) { o.Repositories, o.Tags = []string{"a"}, []string{"v1"} }).Pass(t.Context())
		require.Contains(t, told(status), "b the source no longer offers it, or it is no longer selected")
		require.Equal(t, 1, status.Kept)
		require.Equal(t, source.tags(), local.tags())
	})
}

func TestRetentionKeepsNewestAndIsNotUndone(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx := t.Context()
		order := []string{"d", "c", "b", "a"}
		if source.plain { // only the names reveal an order
			order = []string{"v8", "v9", "v10", "v11"}
		}
		for _, tag := range order {
			imagestest.Sign(t, source.Store, "app", source.push("app", tag), ".sig", lastSeed.Add(1))
		}
		local.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "two", Repositories: []string{"**"}, Tags: []string{"*"}, Newest: 2}}})
		pass(t, local.follow(source))
		local.clock.advance(25 * time.Hour)
		var expired []string
		require.NoError(t, gc.New(local.Store, gc.Options{}).ApplyRetention(ctx, false, func(e gc.Expired) { expired = append(expired, e.Tag) }))
		require.Equal(t, order[:2], expired)

		f := local.follow(source)
		require.Equal(t, 4, pass(t, f).Tags)
		require.Len(t, local.tags(), 4)
		again := source.push("app", order[0])
		pass(t, f)
		require.Equal(t, again.Digest, local.tags()["app:"+order[0]])
	})
}

func TestSitesFollowEachOtherWithoutLoop(t *testing.T) {
	a, b := twoSites(t)
	c := newSite(t, a.clock, false)
	into := func(prefix string) func(*follow.Options) { return func(o *follow.Options) { o.Into = prefix } }
	followers := []*follow.Follower{b.follow(a, into("a")), c.follow(b, into("b")), a.follow(c, into("c"))}
	m := a.push("app", "v1")
	for range 3 {
		for _, f := range followers {
			require.Empty(t, f.Pass(t.Context()).Error)
		}
	}
	require.Equal(t, map[string]digest.Digest{"app:v1": m.Digest}, a.tags())
	require.Equal(t, map[string]digest.Digest{"b/a/app:v1": m.Digest}, c.tags())
}

// The source adds a tag to its tag list before it writes the tag's record. The tag can therefore
// appear later without a change of the repository's fingerprint.
func TestLateWriteArrivesAndIdlePassIsCheap(t *testing.T) {
	longtest.Skip(t)
	source, local := twoSites(t)
	for i := range 30 {
		source.push(fmt.Sprint("app", i), "v1")
	}
	var late func() error
	source.restart(interceptedDisk{source.disk, func(key string, apply func() error) error {
		if _, ok := tagOf(key); ok {
			late = apply
			return nil
		}
		return apply()
	}}, api.Options{})
	source.push("app0", "v1")
	f := local.follow(source)
	for minute := range 72 {
		if minute == 66 {
			require.NoError(t, late())
		}
		pass(t, f)
		local.clock.advance(time.Minute)
	}
	require.Equal(t, source.tags(), local.tags())
	// An idle pass requests only the summary, which lists the repositories and their fingerprints.
	// A day later, a pass also compares the overdue repositories (see maxOverdue).
	for idle, want := range []int64{1, 1 + 4} {
		local.clock.advance(time.Duration(idle) * 25 * time.Hour)
		source.requests.Store(0)
		pass(t, f)
		require.Equal(t, want, source.requests.Load())
	}
}

// If a token server decides who may pull, the list of repositories for followers (the summary) must
// not reveal when repositories change.
func TestSummaryWithoutFingerprints(t *testing.T) {
	source, local := twoSites(t)
	source.restart(source.disk, api.Options{PullsUnknown: true})
	f := local.follow(source)
	for range 2 {
		source.push("app", "v1")
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
		local.clock.advance(2 * time.Hour)
		pass(t, f)
	}
	response := registrytest.Record(source.handler.Load(), http.MethodGet, "/v2/_elliptics/follow/summary", nil)
	require.Contains(t, response.Body.String(), `[{"name":"app","age":0}]`)
}

// A follower is paused after it has read the source. Meanwhile the tag moves on and returns to its
// first image, which a comparison of digests would not notice.
func TestPausedFollowerDoesNotMoveTagBackward(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		a := source.push("app", "latest")
		f := local.follow(source)
		pass(t, f)
		source.push("app", "latest")
		var paused atomic.Bool
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.Contains(r.URL.Path, "/referrers/") && !paused.Swap(true) {
				f.Pass(t.Context())
				_, _ = source.PutManifest(t.Context(), "app", images.PutManifest{Content: a.Content, Tags: []string{"latest"}})
				f.Pass(t.Context())
				local.confirm() // a rollback at a source without the extension needs confirmation
				f.Pass(t.Context())
			}
			registry.ServeHTTP(w, r)
		})
		require.Contains(t, told(local.follow(source).Pass(t.Context())), "precondition")
		require.Equal(t, a.Digest, local.tags()["app:latest"])
	})
}

func TestBrokenResponsesAreReported(t *testing.T) {
	for name, test := range map[string]struct{ path, body, told string }{
		"endless summary":   {"/summary", `{"repositories":[],"next":"a"}`, "the summary does not end"},
		"huge inventory":    {"/inventory", `{"tags":[` + strings.Repeat("{},", 1<<20) + `{}]}`, "app the source's response is malformed: too many entries"},
		"invalid digest":    {"/inventory", `{"tags":[{"name":"v1"}],"name":"v1","digest":"x"}`, "app tag v1: the source's response is malformed"},
		"invalid referrer":  {"/inventory", `{"tags":[],"subjects":{"x":"y"},"name":"v1"}`, "invalid digest"},
		"not an inventory":  {"/inventory", `{}`, "app the source's response is malformed"},
		"damaged manifests": {"/manifests/", `{}`, "app tag v1: "},
		"damaged layers":    {"/blobs/", `garbage`, "app tag v1: the referenced blob"},
	} {
		t.Run(name, func(t *testing.T) {
			source, local := twoSites(t)
			source.push("app", "v1")
			f := local.follow(source, func(o *follow.Options) { o.Deletions = false })
			synced, before := pass(t, f).Synced, local.tags()
			source.push("app", "v1")
			source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
				if strings.Contains(r.URL.Path, test.path) {
					fmt.Fprint(w, test.body)
				} else {
					registry.ServeHTTP(w, r)
				}
			})
			status := f.Pass(t.Context())
			require.Contains(t, told(status), test.told)
			require.Equal(t, synced, status.Synced)
			require.Equal(t, before, local.tags())
		})
	}
}

func TestOneProcessFollowsAndAnotherTakesOver(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, false, testTakeover)
}

func testTakeover(t *testing.T, source, local *site, _ *follow.Follower) {
	wait := func() { time.Sleep(2 * time.Minute); synctest.Wait() } // longer than the lease and the polling interval
	var mu sync.Mutex
	var writers []string
	start := func(name string, disk interceptedDisk) (*follow.Follower, func()) {
		f := newFollower(t, local.clock.open(t, disk), source, func(o *follow.Options) {
			o.Changed = func(string, string, digest.Digest, bool) { mu.Lock(); writers = append(writers, name); mu.Unlock() }
		})
		return f, run(t, f)
	}
	pushAndWait := func(want ...string) {
		source.push("app", fmt.Sprint("v", len(want)))
		wait()
		require.Equal(t, want, writers)
	}
	var crashed atomic.Bool
	_, stopFirst := start("first", interceptedDisk{local.disk, func(_ string, apply func() error) error {
		if crashed.Load() {
			return imagestest.ErrDown
		}
		return apply()
	}})
	pushAndWait("first")
	second, stopSecond := start("second", interceptedDisk{local.disk, func(_ string, apply func() error) error { return apply() }})
	wait()
	require.Equal(t, follow.StateInSync, second.Status().State)
	pushAndWait("first", "first")

	crashed.Store(true)
	stopFirst()
	pushAndWait("first", "first", "second")
	stopSecond()
	status, err := follow.ReadStatus(t.Context(), local.Store, "hq", follow.Settings{URL: source.url, Deletions: true})
	require.NoError(t, err)
	require.Equal(t, follow.StateStopped, status.State)
}

func TestDamageAtTheSourceDeletesNothing(t *testing.T) {
	source, local := twoSites(t)
	source.push("app", "v1")
	sbom := imagestest.Attach(t, source.Store, "app", source.push("app", "v2"), "sbom")
	pass(t, local.follow(source))
	before := local.tags()
	for _, key := range slices.Sorted(maps.Keys(source.disk.Values())) {
		intact := source.backup()
		source.disk.FlipLastBit(key)
		source.mount(source.disk)
		f := local.follow(source)
		for range 2 {
			local.clock.advance(25 * time.Hour)
			f.Pass(t.Context())
		}
		require.Equal(t, before, local.tags(), key)
		require.True(t, local.has("app", sbom.Digest), key)
		source.mount(intact)
	}
}
