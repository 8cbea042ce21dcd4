//go:build full

package driver_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/distribution/distribution/v3"
	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/distribution/distribution/v3/registry/storage/cache/memory"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const adviceFsck = `run "elliptics-registry fsck --repair"`

func (m *model) refusal() (err error) {
	m.withDriver(driver.ModeFor(context.Background()), crash{}, func() { err = m.markAndSweep(storage.GCOpts{RemoveUntagged: true}) })
	return err
}

// damageEntries damages the entries of a directory that match, in every group.
func (m *model) damageEntries(dir string, matches func(format.LogEntry) bool) {
	for _, values := range m.groups.Values {
		v := values[format.DirKey(dir)]
		v.Data = append([]byte(nil), v.Data...)
		found := false
		format.EachEntry(v.Data, func(e format.LogEntry, frame []byte) {
			if matches(e) {
				found = true
				frame[len(frame)-1] ^= 1
			}
		})
		require.True(m.t, found)
		values[format.DirKey(dir)] = v
	}
}

func everyEntry(format.LogEntry) bool { return true }

func TestRefusalsNameTheirRemedy(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		i := image{"app", 1}
		layer := digest.FromBytes(i.layer())
		m.do(pushOf(i, "v1"), crash{})
		fsckRepairs := func(m *model) { m.check(fsck.Fsck, fsck.Options{}, crash{}) }
		deletes := func(kind, name string) func(*model) {
			return func(m *model) { m.run(deletionOf("app", kind, name), crash{}) }
		}
		for key, c := range map[string]struct {
			advice string
			follow func(*model)
		}{
			"dir:" + distpath.Repositories:                               {adviceFsck, fsckRepairs},
			"file:" + distpath.LayerLink("app", digestOf(layer)):         {adviceFsck, fsckRepairs},
			"file:" + distpath.ManifestLink("app", digestOf(i.digest())): {adviceFsck, fsckRepairs},
			"file:" + distpath.TagLink("app", "v1"):                      {"push the tag again, or delete it", deletes("manifests", "v1")},
			"file:" + at(layer):                                          {"or delete the layer or manifest", deletes("blobs", layer.String())},
			"file:" + at(i.digest()):                                     {"or delete the layer or manifest", deletes("manifests", i.digest().String())},
		} {
			m := m.clone()
			m.damage(key, 3, 0.9)
			require.ErrorContains(m.t, m.refusal(), c.advice, key)
			c.follow(m)
			m.do(fullCollection, crash{})
		}
	})
}

// Every tool reports a damaged listing, and leaves its mark, until one has restored its names.
func TestDamagedListingStaysMarked(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		m.do(pushOf(image{"app", 1}, "v1"), crash{})
		m.do(pushOf(image{"app", 2}, "v2"), crash{})
		for _, dir := range []string{distpath.Repositories, distpath.Repositories + "/app", distpath.Tags("app")} {
			m.damageEntries(dir, everyEntry)
		}
		for _, tool := range []func(context.Context, *backend.Storage, fsck.Options) (*fsck.Report, error){fsck.Scrub, fsck.Fsck} {
			report, _ := m.check(tool, fsck.Options{DryRun: true}, crash{})
			require.Positive(m.t, report.Problems[check.DamagedDirectory])
			require.Contains(m.t, fmt.Sprint(report.Findings), check.RemedyFsck)
		}
		report, _ := m.check(fsck.Scrub, fsck.Options{}, crash{})
		require.Equal(m.t, 3, report.Left)
		require.ErrorContains(m.t, m.refusal(), adviceFsck)

		for _, repair := range []func(*model, crash) (*fsck.Report, bool){
			func(m *model, c crash) (*fsck.Report, bool) { return m.check(fsck.Fsck, fsck.Options{}, c) },
			func(m *model, c crash) (*fsck.Report, bool) {
				return m.check(fsck.Scrub, fsck.Options{Consent: check.DiscardUnreadable}, c)
			},
		} {
			for before, crashed := 1, true; crashed; before++ {
				m := m.clone()
				report, crashed = repair(m, crash{before: before, stored: uint32(before % 2)})
				succeeded, _ := m.run(fullCollection, crash{})
				m.verify()
				if !crashed {
					require.Zero(m.t, report.Left, report.Findings)
					require.True(m.t, succeeded)
					m.verifyListings()
				}
			}
		}
	})
}

// The only intact replica of a listing has missed a repository.
func TestIntactMinorityRepairsNoListing(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		m.do(pushOf(image{"app", 1}, "v1"), crash{})
		m.groups.SetDown(3, true)
		m.do(pushOf(image{"zoo", 2}, "v1"), crash{})
		m.groups.SetDown(3, false)
		m.damage("dir:"+distpath.Repositories, 2, 0.99)
		m.check(fsck.Scrub, fsck.Options{}, crash{})
		require.ErrorContains(m.t, m.refusal(), adviceFsck)
		m.surviveDamage("", fullCollection)
	})
}

// A directory must be listed again when it is used again, whatever entries were lost before.
func TestReuseOfDamagedDirectories(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		i := image{"app", 1}
		m.do(pushOf(i, "v1"), crash{})
		m.do(deletionOf("app", "manifests", "v1"), crash{})
		m.do(unfinishedUploadTo("zoo", true), crash{})
		lose := map[string]func(format.LogEntry) bool{
			distpath.Tags("app") + "/v1": func(e format.LogEntry) bool { return e.Type == format.EntryFence || e.Type == format.EntryClear },
			distpath.Tags("app"):         func(e format.LogEntry) bool { return e.Type == format.EntryUnlink },
			distpath.Repositories:        func(e format.LogEntry) bool { return e.Name == "zoo" }, // which has no files
		}
		for dir, matches := range lose {
			for _, repairsFirst := range []bool{false, true} {
				m := m.clone()
				m.damageEntries(dir, matches)
				if repairsFirst {
					m.repair("")
					m.serving(func() { require.Empty(m.t, m.names("/v2/app/tags/list"), "a deleted tag is back") })
				}
				m.do(pushOf(i, "v1"), crash{})
				m.do(pushOf(image{"zoo", 2}, "v1"), crash{})
				m.surviveDamage("", fullCollection)
			}
		}
	})
}

func TestDeletionHidesNoDamage(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		m.do(pushOf(image{"app", 1}, "v1"), crash{})
		m.damageEntries(distpath.Tags("app")+"/v1", func(e format.LogEntry) bool { return e.Type == format.EntryLink })
		m.serving(func() {
			w := m.request(http.MethodDelete, "/v2/app/manifests/v1", "", nil)
			require.Equal(m.t, http.StatusInternalServerError, w.Code)
		})
		m.do(pushOf(image{"app", 2}, "v1"), crash{})
		m.surviveDamage("", fullCollection)
		m.do(deletionOf("app", "manifests", "v1"), crash{})
	})
}

// If a tag is unreadable and unlisted, only the damaged listing keeps its image from being swept.
func TestListingOfAnUnreadableFileNeedsConsent(t *testing.T) {
	longtest.Skip(t)
	onGroups(t, newHost(t), func(m *model) {
		m.do(pushOf(image{"app", 1}, "v1"), crash{})
		for _, key := range m.keys() {
			if strings.Contains(key, distpath.Tags("app")) {
				m.damage(key, 3, 0.99)
			}
		}
		report, _ := m.check(fsck.Fsck, fsck.Options{}, crash{})
		require.Contains(m.t, fmt.Sprint(report.Findings), "repair --accept-loss")
		require.Error(m.t, m.refusal())
		m.check(fsck.Scrub, fsck.Options{Consent: check.DiscardUnreadable}, crash{})
		require.NoError(m.t, m.refusal())
	})
}

// After the deletion of a damaged layer, the descriptor cache must not claim that it exists.
func TestDeletionCachesNoDamagedBlob(t *testing.T) {
	onGroups(t, newHost(t), func(m *model) {
		ctx, layer := m.t.Context(), digest.FromBytes(layers[1])
		m.serving(func() { require.True(m.t, m.pushBlob("app", layers[1], 1)) })
		m.damage("file:"+at(layer), 3, 0.5)
		m.serving(func() {
			registry, err := storage.NewRegistry(ctx, m.host, storage.EnableDelete, storage.BlobDescriptorCacheProvider(memory.NewInMemoryBlobDescriptorCacheProvider(10)))
			require.NoError(m.t, err)
			name, err := reference.WithName("app")
			require.NoError(m.t, err)
			repository, err := registry.Repository(ctx, name)
			require.NoError(m.t, err)
			require.NoError(m.t, repository.Blobs(ctx).Delete(request{ctx, http.MethodDelete}, layer))
			_, err = registry.BlobStatter().Stat(ctx, layer)
			require.ErrorIs(m.t, err, distribution.ErrBlobUnknown)
		})
	})
}

// A cache must start although its state file is damaged.
func TestRegistryTreatsDamageAsMissing(t *testing.T) {
	onGroups(t, newHost(t), func(m *model) {
		const state = "/scheduler-state.json"
		m.serving(func() { put(m.t, m.host, state) })
		m.damage("file:"+state, 3, 0.5)
		m.serving(func() {
			_, err := m.host.Stat(m.t.Context(), state)
			require.Equal(m.t, missing(state), err)
		})
	})
}
