//go:build full

package driver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// onGarbage plays a scenario on a result of withGarbage.
func onGarbage(t *testing.T, options hostOptions, play func(s *site)) {
	h := newHostWith(t, options)
	onGroups(t, h, func(m *model) { play(withGarbage(m.t, h, m.groups.Groups()...)) })
}

func (s *site) requireComplete(repository string, artifacts ...*artifact) {
	s.t.Helper()
	s.serving(func() {
		for _, a := range artifacts {
			require.Empty(s.t, s.lacks(a, a.in(repository)), "it is lost")
		}
	})
}

func (s *site) head(target string) int { return s.request(http.MethodHead, target, "", nil).Code }

func blobURL(repository string, content []byte) string {
	return "/v2/" + repository + "/blobs/" + digest.FromBytes(content).String()
}

func TestDailyCollections(t *testing.T) {
	onGarbage(t, hostOptions{cache: true}, func(s *site) {
		require.Zero(s.t, s.collect(false), "untagged manifests stay by default")

		before, began := s.paths(), time.Now()
		first := s.collect(true)
		require.Equal(s.t, 4, first.Marked.Manifests)
		require.Greater(s.t, first.Marked.Bytes, int64(len(chunkedLayer)))
		require.WithinDuration(s.t, began.Add(23*time.Hour), first.Next, time.Second)
		require.Equal(s.t, before, s.paths(), "a first run only marks")

		dry, p, err := s.tryCollect(distgc.Options{DeleteUntagged: true, DryRun: true})
		require.NoError(s.t, err)
		require.Empty(s.t, p.writes, "a dry run has written")
		require.Equal(s.t, distgc.Report{Deleted: first.Marked}, dry)
		require.Equal(s.t, dry, s.collect(true))
		s.requireComplete("app", oldSignature)

		signature := s.collect(true).Marked
		require.Equal(s.t, 1, signature.Manifests)
		require.Equal(s.t, distgc.Report{Deleted: signature}, s.collect(true))
		require.Zero(s.t, s.collect(true))
		s.requireComplete("zoo", release, releaseSignature)

		s.attempt(nextDay, crash{})
		require.Empty(s.t, s.groups.Keys(1, "chunk:"))
		report, _ := s.check(fsck.Fsck, fsck.Options{DryRun: true}, crash{})
		require.Empty(s.t, report.Findings)
		s.serving(func() {
			for dir, want := range map[string]int{
				distpath.Revisions("app") + "/sha256": 1, distpath.TagIndex("app", "moved") + "/sha256": 1, distpath.Referrers("app") + "/sha256": 0,
			} {
				names, err := s.host.List(s.t.Context(), dir)
				require.NoError(s.t, err)
				require.Len(s.t, names, want, dir)
			}
		})
	})
}

func TestCollectionWaitsForTheGracePeriod(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		opt := distgc.Options{DeleteUntagged: true, Confirmed: true}
		first, _, err := s.tryCollect(opt)
		require.NoError(s.t, err)
		time.Sleep(22 * time.Hour)
		second, p, err := s.tryCollect(opt)
		require.NoError(s.t, err)
		require.Equal(s.t, distgc.Report{Waiting: first.Marked, Next: first.Next}, second)
		require.Empty(s.t, p.writes)
	})
}

func TestCollectionReplacesMarksFromTheFuture(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		records, err := store.New(s.groups, store.Options{Now: func() time.Time { return time.Now().AddDate(50, 0, 0) }})
		require.NoError(s.t, err)
		wrong, err := distgc.Collect(s.t.Context(), records, distgc.Options{DeleteUntagged: true, Confirmed: true})
		require.NoError(s.t, err)
		require.NoError(s.t, records.Close())
		s.collect(true)
		require.Equal(s.t, wrong.Marked, s.collect(true).Deleted)
	})
}

// The conversion to serve reads driverfs.Modified.
func TestRunWithAWrongFlagChangesNothing(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		times := func() map[string]time.Time {
			all := make(map[string]time.Time)
			for _, rec := range s.files() {
				require.Empty(s.t, rec.Attrs)
				all[rec.Name] = driverfs.Modified(rec).Time()
			}
			return all
		}
		before := times()
		time.Sleep(time.Hour)
		marked := s.collect(true).Marked
		require.Equal(s.t, before, times())
		s.requireComplete("app", oldImage, oldIndex, aliased)
		require.Equal(s.t, distgc.Report{Kept: marked}, s.collect(false))
		require.Equal(s.t, before, times())
		require.Zero(s.t, s.collect(true).Deleted, "the old marks still count")
	})
}

func TestCollectionRefusals(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		refusal := func(s *site, opt distgc.Options) error {
			opt.DeleteUntagged = true
			_, p, err := s.tryCollect(opt)
			require.Empty(s.t, p.writes)
			return err
		}
		require.ErrorIs(s.t, refusal(s, distgc.Options{}), distgc.ErrUnconfirmed)
		require.NoError(s.t, refusal(s, distgc.Options{DryRun: true, Confirmed: true}))
		for _, state := range distpath.CacheStates {
			cache := s.clone()
			cache.serving(func() { put(s.t, cache.host, state) })
			require.ErrorIs(s.t, refusal(cache, distgc.Options{Confirmed: true}), distgc.ErrCache)
		}
		s.collect(true)
		s.groups.SetDown(1, true)
		require.ErrorContains(s.t, refusal(s, distgc.Options{}), "needs every group")
		s.groups.SetDown(1, false)
		_, _, err := s.tryCollect(distgc.Options{})
		require.NoError(s.t, err, "the store has forgotten the confirmation")
	})
}

// Whichever value is damaged, a collection fails, or deletes only what it deletes without damage.
func TestOnlineCollectionWithEveryKindOfDamage(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		intact := s.clone()
		intact.collect(true)
		intact.collect(true)
		needed, failures, seen := intact.paths(), 0, make(map[string]bool)
		for _, key := range (&model{site: s}).keys() {
			if kind := kindOf(key); !seen[kind] || key == "file:"+at(release.digest()) {
				seen[kind] = true
			} else {
				continue
			}
			damaged := &model{site: s.clone()}
			damaged.damage(key, 3, 0.97)
			for range 2 {
				if _, _, err := damaged.tryCollect(distgc.Options{DeleteUntagged: true, Confirmed: true}); err != nil {
					require.Regexp(s.t, "fsck --repair|again, or delete", err.Error())
					failures++
				}
				time.Sleep(24 * time.Hour)
			}
			require.Subset(s.t, damaged.paths(), needed, "%s: a file is lost", key)
		}
		require.Greater(s.t, failures, 20)
	})
}

func TestFullDiskStopsNeitherCollectionsNorPulls(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		s.isFull = true
		marked := s.collect(true).Marked
		s.serving(func() {
			require.Equal(s.t, http.StatusOK, s.head(blobURL("app", chunkedLayer)))
			require.Equal(s.t, http.StatusOK, s.head(oldIndex.in("app").String()))
		})
		require.Equal(s.t, marked, s.collect(true).Deleted)
	})
}

func TestPullsAndDistributionsCollectorKeepNothing(t *testing.T) {
	onGarbage(t, hostOptions{}, func(s *site) {
		marked := s.collect(true).Marked
		s.requireComplete("app", oldImage, oldIndex)
		succeeded, _ := s.attempt(collectionWith(storage.GCOpts{DryRun: true}), crash{})
		require.True(s.t, succeeded)
		require.Equal(s.t, marked, s.collect(true).Deleted, "a read has kept garbage")
	})
}

// An index whose platforms Distribution does not require can lack one that was collected.
func TestSparseIndexAfterACollection(t *testing.T) {
	onGarbage(t, hostOptions{sparse: true}, func(s *site) {
		s.collect(true)
		s.collect(true)
		index := newIndex("a sparse index", oldPlatform, newOnOldLayer, newImage("never pushed", layers[3]))
		s.serving(func() {
			require.True(s.t, s.send(newOnOldLayer, newOnOldLayer.in("app"), asking))
			require.True(s.t, s.send(index, ref{"app", "sparse"}, trusting))
		})
		s.collect(true)
		s.collect(true)
		s.requireComplete("app", newOnOldLayer)
	})
}

// BuildKit has listed layers as the manifests of an index.
func TestIndexKeepsTheLayersThatItLists(t *testing.T) {
	onGarbage(t, hostOptions{sparse: true}, func(s *site) {
		s.collect(true)
		cache := newIndex("a build cache")
		cache.doc.Manifests = oldImage.doc.Layers
		s.serving(func() { require.True(s.t, s.send(cache, ref{"app", "cache"}, trusting)) })
		require.Zero(s.t, s.collect(true).Kept, "the push has left a mark")
		s.collect(true)
		s.serving(func() { require.Equal(s.t, chunkedLayer, s.get(blobURL("app", chunkedLayer)).Body.Bytes()) })
	})
}

// The cache of descriptors knows a layer that is damaged.
func TestCacheHidesNoDamage(t *testing.T) {
	for _, middleware := range []bool{false, true} {
		onGarbage(t, hostOptions{cache: true, middleware: middleware}, func(s *site) {
			(&model{site: s}).damage("file:"+at(digest.FromBytes(chunkedLayer)), 3, 0.5)
			s.serving(func() {
				layer, tag := blobURL("app", chunkedLayer), ref{"app", "moved"}
				if middleware {
					require.Equal(s.t, http.StatusOK, s.head(layer))
					require.Empty(s.t, s.get(layer).Body.Bytes())
				} else {
					require.Equal(s.t, http.StatusNotFound, s.head(layer), "the cache hides damage")
				}
				mount := fmt.Sprintf("/v2/zoo/blobs/uploads/?from=app&mount=%s", digest.FromBytes(chunkedLayer))
				require.Equal(s.t, http.StatusAccepted, s.request(http.MethodPost, mount, "", nil).Code, "a missing layer was mounted")

				before := s.get(tag.String()).Body.String()
				require.False(s.t, s.send(oldImage, tag, trusting), "an incomplete image was accepted")
				require.Equal(s.t, before, s.get(tag.String()).Body.String(), "a refused push has moved its tag")
				require.True(s.t, s.send(oldImage, tag, asking), "the second attempt was refused")
				require.Empty(s.t, s.lacks(oldImage, tag))
			})
		})
	}
}

func TestRequestsOfAnOnlineCollection(t *testing.T) {
	longtest.Skip(t)
	h := newHost(t)
	requests := func(images int) (n int) {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t, h, 1)
			s.serving(func() {
				for i := range 2 * images { // Each tag is overwritten once.
					name := fmt.Sprint("v", i/2)
					require.True(t, s.send(newImage(name+strings.Repeat("+", i%2), layers[1]), ref{"app", name}, asking))
				}
			})
			before := s.groups.Calls
			s.collect(true)
			require.Equal(t, images, s.collect(true).Deleted.Manifests)
			n = s.groups.Calls - before
		})
		return n
	}
	few, many := requests(5), requests(50)
	t.Logf("requests of two runs: %d for 10 images, %d for 100", few, many)
	require.LessOrEqual(t, many, 10*few)
}
