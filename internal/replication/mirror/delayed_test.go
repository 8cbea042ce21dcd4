package mirror_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const (
	testDelay   = 10 * time.Hour
	delayedName = "upstream.example/app"
)

// delayedTag is a movingTag with a delay and a running poller.
type delayedTag struct {
	*movingTag
	registries  *mirror.Registries
	minLifetime time.Duration // applies from the next start
}

// withDelayedTag runs a test in a synctest bubble, after a client has pulled the tag's first image.
func withDelayedTag(t *testing.T, test func(t *testing.T, m *delayedTag, first digest.Digest)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &delayedTag{movingTag: newMovingTag(t, "upstream.example")}
		m.store, m.groups = newStore(t, images.Options{})
		m.start(testDelay)
		first := m.move()
		m.mustPull("amd64", first)
		test(t, m, first)
	})
}

func (m *delayedTag) start(delay time.Duration) {
	m.Close()
	time.Sleep(time.Second)
	var err error
	m.registries, err = mirror.NewRegistries(m.store, []mirror.Registry{{Options: mirror.Options{
		Name: m.name, URL: "http://upstream.example", CheckInterval: checkInterval, Delay: delay, MinLifetime: m.minLifetime,
		Dial: m.network.dial, Lookup: lookupInMemory,
	}}})
	require.NoError(m.t, err)
	m.Mirror = m.registries.Mirrors()[0]
	m.client = &http.Client{Transport: within{api.New(m.Mirror, api.Options{Secret: []byte("a secret of the test that is long")})}}
	m.registries.Poll()
	synctest.Wait()
}

// move points the upstream tag to a new image, and waits until the next pull would notice that.
func (m *delayedTag) move() digest.Digest {
	m.version++
	d := m.pushImage("amd64", "stable").Digest
	time.Sleep(2 * checkInterval)
	return d
}

func (m *delayedTag) moveBack(d digest.Digest) {
	image, err := m.upstream.Manifest(m.t.Context(), "app", d)
	require.NoError(m.t, err)
	imagestest.Put(m.t, m.upstream.Store, "app", image.Content, "stable")
	time.Sleep(2 * checkInterval)
}

func (m *delayedTag) deleteUpstream(d digest.Digest) {
	require.NoError(m.t, imagestest.DeleteManifest(m.t.Context(), m.upstream, "app", d, ""))
}

// evict removes the tag and its image from the cache.
func (m *delayedTag) evict() {
	if tag, err := m.store.Tag(m.t.Context(), delayedName, "stable"); !errors.Is(err, images.ErrTagUnknown) {
		require.NoError(m.t, imagestest.DeleteManifest(m.t.Context(), m.store, delayedName, tag.Digest, ""))
	}
}

func (m *delayedTag) block(d digest.Digest) {
	require.NoError(m.t, m.store.Block(m.t.Context(), denylist.Entry{Image: delayedName + "@" + string(d)}))
	time.Sleep(2 * checkInterval)
}

func (m *delayedTag) waiting() (digests []digest.Digest) {
	list, err := m.registries.Waiting(m.t.Context(), delayedName)
	require.NoError(m.t, err)
	for _, image := range list {
		digests = append(digests, image.Digest)
	}
	return digests
}

// failStorage makes the requests of one kind fail if their key contains the given text.
func (m *delayedTag) failStorage(operation, text string) {
	m.groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op == operation && strings.Contains(key, text) {
			return errors.New("the disk has failed"), nil
		}
		return nil, nil
	}, nil)
}

// Whatever happens to the mirror, clients get no image that upstream withdraws within the delay. No
// pull fails, and legitimate images arrive in the end.
func TestHijackIsNeverServed(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withDelayedTag(t, func(t *testing.T, m *delayedTag, good digest.Digest) {
				r := rand.New(rand.NewPCG(seed, 0))
				legitimate := map[digest.Digest]bool{good: true}
				live := func() {
					for range 4 {
						switch r.IntN(7) {
						case 0:
							m.start(testDelay)
						case 1:
							m.evict()
						case 2:
							m.failStorage("read", []string{"", "tag:", db.DelayedList}[r.IntN(3)])
						case 3:
							m.failStorage("write", []string{"", db.DelayedList}[r.IntN(2)])
						}
						got, err := m.pull("amd64")
						require.NoError(t, err)
						require.True(t, legitimate[got])
						m.groups.SetFaults(nil, nil)
						time.Sleep(time.Duration(r.IntN(120)) * time.Minute)
					}
				}
				for range 6 {
					hijacked := m.move()
					live()
					if r.IntN(2) == 0 {
						m.moveBack(good)
					} else {
						good = m.move()
						legitimate[good] = true
						m.deleteUpstream(hijacked)
					}
					live()
				}
				_, err := m.pull("amd64")
				require.NoError(t, err)
				time.Sleep(testDelay + time.Hour)
				m.mustPull("amd64", good)
			})
		})
	}
}

func TestDelayedTagAdvancesWithoutPulls(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		second := m.move()
		m.mustPull("amd64", first)
		time.Sleep(testDelay / 2)
		third := m.move()
		time.Sleep(testDelay/2 - 3*checkInterval)
		require.Equal(t, []digest.Digest{second, third}, m.waiting())
		m.upstream.takeRequests()
		time.Sleep(time.Hour)
		require.Equal(t, []digest.Digest{third}, m.waiting())
		require.Contains(t, strings.Join(m.upstream.takeRequests(), "\n"), "GET app/blobs/")

		time.Sleep(testDelay)
		require.Empty(t, m.waiting())
		require.NotContains(t, strings.Join(m.upstream.takeRequests(), "\n"), "GET", "nobody has pulled the second image")
		m.upstream.setFault(dropsConnection)
		m.mustPull("amd64", second)
		m.upstream.setFault(nil)
		time.Sleep(2 * checkInterval)
		m.mustPull("amd64", third)
	})
}

func TestOutageProlongsTheDelay(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		second := m.move()
		m.mustPull("amd64", first)
		failure := func() string {
			for _, s := range m.store.DB().Records().Tasks().Statuses() {
				if s.Name == "mirror-delay" {
					return s.Error
				}
			}
			return "no task"
		}
		m.upstream.setFault(respondsWith(http.StatusServiceUnavailable))
		time.Sleep(30 * time.Minute)
		require.Empty(t, failure())
		time.Sleep(2 * testDelay)
		require.Contains(t, failure(), "the waiting images of upstream.example/app:stable cannot advance")
		m.mustPull("amd64", first)
		m.upstream.setFault(nil)
		time.Sleep(30 * time.Minute)
		require.Empty(t, failure())
		m.mustPull("amd64", second)
	})
}

func TestDelayDoesNotProlongAHijack(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		hijacked := m.move()
		mature := func() {
			m.mustPull("amd64", first)
			time.Sleep(testDelay + time.Hour)
			m.mustPull("amd64", hijacked)
		}
		mature()
		m.moveBack(first)
		m.mustPull("amd64", first)
		m.moveBack(hijacked)
		mature()

		m.block(hijacked)
		m.refused("app/manifests/stable", http.StatusForbidden, "DENIED")
		fix := m.move()
		m.mustPull("amd64", fix)

		m.block(m.move())
		m.mustPull("amd64", fix)
		require.Empty(t, m.waiting())
	})
}

// Upstream repairs a hijacked tag with a new image, and keeps the hijacker's image.
func TestShortLivedImageIsSkipped(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		m.minLifetime = 3 * time.Hour
		m.start(testDelay)
		hijacked := m.move()
		m.mustPull("amd64", first)
		time.Sleep(2 * time.Hour)
		repaired := m.move()
		m.mustPull("amd64", first)
		require.Equal(t, []digest.Digest{hijacked, repaired}, m.waiting())

		time.Sleep(4 * time.Hour)
		m.move()
		m.start(testDelay)
		require.NotContains(t, m.waiting(), hijacked)
		time.Sleep(5 * time.Hour)
		m.mustPull("amd64", first)
		time.Sleep(2 * time.Hour)
		m.mustPull("amd64", repaired)
	})
}

func TestReleaseOfAWaitingImage(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		release := func(d digest.Digest) (digest.Digest, error) {
			return m.registries.Release(t.Context(), images.ImageRef{Repository: delayedName, Tag: "stable", Digest: d})
		}
		var moves []digest.Digest
		for range 3 {
			moves = append(moves, m.move())
			m.mustPull("amd64", first)
		}
		_, err := release(digest.FromString("unknown"))
		require.ErrorIs(t, err, mirror.ErrNotWaiting)
		m.deleteUpstream(moves[0])
		_, err = release(moves[0])
		require.ErrorContains(t, err, "cannot confirm")
		_, err = release(moves[1])
		require.NoError(t, err)
		m.mustPull("amd64", moves[1])
		require.Equal(t, moves[2:], m.waiting())

		fix := m.move()
		released, err := release("")
		require.NoError(t, err)
		require.Equal(t, fix, released)
		require.Empty(t, m.waiting())
		m.upstream.setFault(dropsConnection)
		m.mustPull("amd64", fix)
	})
}

func TestDeletingThePreviousImageDoesNotEndTheDelay(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		m.deleteUpstream(first)
		time.Sleep(2 * checkInterval)
		m.mustPull("amd64", first)
		second := m.move()
		m.mustPull("amd64", first)
		m.evict()
		require.Contains(t, string(m.refused("app/manifests/stable", http.StatusForbidden, "DENIED").body), "mirror release upstream.example/app:stable")
		require.Len(t, m.pullProblems(), 1)
		time.Sleep(testDelay)
		m.mustPull("amd64", second)
		require.Empty(t, m.pullProblems())
	})
}

func TestDelayWithRefusals(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		refuse := func(reference string) {
			m.upstream.setFault(refuses("/manifests/"+reference, http.StatusForbidden, "DENIED"))
			time.Sleep(2 * checkInterval)
		}
		second := m.move()
		m.mustPull("amd64", first)
		refuse("stable")
		time.Sleep(2 * testDelay)
		m.mustPull("amd64", first)

		refuse(string(second))
		third := m.move()
		m.mustPull("amd64", first)
		for _, reference := range []string{string(first), ""} {
			m.block(second)
			refuse(reference)
			require.Contains(t, string(m.refused("app/manifests/stable", http.StatusForbidden, "DENIED").body), "it is vulnerable")
			m.refused("app/manifests/"+string(first), http.StatusForbidden, "DENIED")
		}
		m.upstream.setFault(nil)
		time.Sleep(testDelay)
		m.mustPull("amd64", third)
	})
}

func TestDelayIsSwitchedOn(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, _ digest.Digest) {
		m.start(0)
		m.groups.SetFaults(func(_ uint32, _, key string) (before, after error) {
			if strings.Contains(key, db.DelayedList) {
				t.Error("a mirror without a delay has used", key)
			}
			return nil, nil
		}, nil)
		second := m.move()
		m.mustPull("amd64", second)
		other := m.pushImage("amd64", "other").Digest
		require.Equal(t, other, digest.FromBytes(m.do("GET", "app/manifests/other").body))
		m.groups.SetFaults(nil, nil)

		m.start(testDelay)
		m.evict()
		m.move()
		m.pushImage("amd64", "other")
		m.mustPull("amd64", second)
		require.Equal(t, other, digest.FromBytes(m.do("GET", "app/manifests/other").body))
	})
}

func TestWhatIsNotDelayed(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		signature := images.CosignTags(first)[0]
		for i := range 2 {
			m.move()
			tag := fmt.Sprint("new", i)
			d := m.pushImage("amd64", signature, tag).Digest
			for _, reference := range []string{signature, tag, string(d)} {
				require.Equal(t, d, digest.FromBytes(m.do("GET", "app/manifests/"+reference).body), reference)
			}
			m.mustPull("amd64", first)
		}
	})
}

func TestUnreadableStateDoesNotMakeATagNew(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		m.move()
		m.evict()
		m.failStorage("read", db.DelayedList)
		m.start(testDelay)
		require.GreaterOrEqual(t, m.do("GET", "app/manifests/stable").StatusCode, 500)
		m.groups.SetFaults(nil, nil)
		m.mustPull("amd64", first)
	})
}

func TestDamagedStateDoesNotMakeATagNew(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, _ digest.Digest) {
		second := m.move()
		m.evict()
		m.groups.Damage(1, db.DelayedList)
		m.store = imagestest.Open(t, m.groups, store.Options{}, images.Options{})
		m.start(testDelay)
		_, err := m.Tagged(t.Context(), "app", "stable")
		require.ErrorIs(t, err, delay.ErrDamaged)
		_, err = m.registries.Release(t.Context(), images.ImageRef{Repository: delayedName, Tag: "stable"})
		require.NoError(t, err)
		m.mustPull("amd64", second)
	})
}

func TestDamagedBlocksRefuseEveryPull(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		require.NoError(t, m.store.Block(t.Context(), denylist.Entry{Image: "docker.io/library/other"}))
		m.groups.Damage(1, db.BlocksList)
		m.store = imagestest.Open(t, m.groups, store.Options{}, images.Options{})
		m.start(testDelay)
		m.move()
		_, err := m.Tagged(t.Context(), "app", "stable")
		require.ErrorIs(t, err, store.ErrListDamaged)

		require.NoError(t, m.store.DB().Records().Renew(t.Context(), db.BlocksList))
		time.Sleep(5 * time.Second)
		m.mustPull("amd64", first)
	})
}

func TestWrongClockDoesNotShortenTheDelay(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		restart := func(behind time.Duration) {
			now := func() time.Time { return time.Now().Add(-behind) }
			m.store = imagestest.Open(t, m.groups, store.Options{Now: now}, images.Options{Now: now})
			m.start(testDelay)
		}
		restart(10 * testDelay)
		second := m.move()
		m.mustPull("amd64", first)
		restart(0)
		m.mustPull("amd64", first)
		time.Sleep(2 * testDelay)
		m.mustPull("amd64", second)
	})
}

// publishIndex points the upstream tag to a new index, and returns the digests of that index, its
// amd64 image, and its arm64 image.
func (m *delayedTag) publishIndex() (index, amd64, arm64 digest.Digest) {
	m.version++
	index = m.pushIndex("amd64", "arm64")
	time.Sleep(2 * checkInterval)
	return index, m.pushImage("amd64").Digest, m.pushImage("arm64").Digest
}

// hideUpstream makes upstream answer "not found" for manifests and blobs.
func (m *delayedTag) hideUpstream(hidden ...digest.Digest) {
	m.upstream.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		for _, d := range hidden {
			r.URL.Path = strings.Replace(r.URL.Path, string(d), string(digest.FromString("unknown")), 1)
		}
		return false
	})
}

func (m *delayedTag) release() {
	_, err := m.registries.Release(m.t.Context(), images.ImageRef{Repository: delayedName, Tag: "stable"})
	require.NoError(m.t, err)
}

func (m *delayedTag) pullProblems() []problem.Problem {
	problems, err := m.registries.PullProblems(m.t.Context())
	require.NoError(m.t, err)
	return problems
}

// Quay hides an index and its children once their last tag moves (_lookup_manifest in its
// data/model/oci/manifest.py), and later deletes their layers.
func TestVanishedPlatformIsRefused(t *testing.T) {
	t.Parallel()
	for _, part := range []string{"manifest", "layer"} {
		t.Run(part, func(t *testing.T) {
			withDelayedTag(t, func(t *testing.T, m *delayedTag, _ digest.Digest) {
				old, amd64, arm64 := m.publishIndex()
				m.release()
				hidden := []digest.Digest{old, amd64, arm64}
				if part == "layer" {
					require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/"+string(arm64)).StatusCode)
					hidden = append(hidden, digest.FromString(fmt.Sprintf("layer %d for arm64", m.version)))
				}
				requireRefused := func() {
					_, err := m.pull("arm64")
					require.ErrorContains(t, err, "status 403")
					require.ErrorContains(t, err, "mirror release upstream.example/app:stable")
					require.Len(t, m.pullProblems(), 1)
				}
				current, _, _ := m.publishIndex()
				m.hideUpstream(hidden...)
				m.mustPull("amd64", old)
				require.Empty(t, m.pullProblems())
				requireRefused()
				m.mustPull("amd64", old)
				m.refused("app/manifests/"+string(digest.FromString("other")), http.StatusNotFound, "MANIFEST_UNKNOWN")

				m.release()
				require.Empty(t, m.pullProblems())
				m.mustPull("arm64", current)
			})
		})
	}
}

// A tag does not move to an image that has lost a platform which clients pull.
func TestCachedPlatformOutlivesItsVanishedSuccessor(t *testing.T) {
	withDelayedTag(t, func(t *testing.T, m *delayedTag, first digest.Digest) {
		_, amd64, _ := m.publishIndex()
		m.mustPull("amd64", first)
		time.Sleep(testDelay / 2)
		last, _, _ := m.publishIndex()
		m.hideUpstream(amd64)
		time.Sleep(testDelay/2 + time.Hour)
		m.mustPull("amd64", first)
		time.Sleep(testDelay)
		m.mustPull("amd64", last)
	})
}
