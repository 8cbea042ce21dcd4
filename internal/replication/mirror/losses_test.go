package mirror_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/withdrawn"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const lostApp = "upstream.example/app"

func (c *testMirror) losses() []mirror.Loss {
	list, _, err := c.StoredLosses(c.t.Context())
	require.NoError(c.t, err)
	return list
}

func TestVanishedTagIsALossButNoFailure(t *testing.T) {
	for status, code := range map[int]string{http.StatusNotFound: "NAME_UNKNOWN", http.StatusUnauthorized: "UNAUTHORIZED"} {
		t.Run(code, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o, s := virtualMirror(t, "upstream.example")
				d, _ := o.image(t, "app:1", []byte("1"))
				s.pullImage(lostApp, "1")
				want := []mirror.Loss{{Image: images.ImageRef{Repository: lostApp, Tag: "1", Digest: d}}}
				pullAfter := func(f fault) {
					o.setFault(f)
					time.Sleep(time.Minute)
					require.Equal(t, d, s.pullImage(lostApp, "1"))
				}

				pullAfter(refuses("/app/", status, code))
				require.Equal(t, want, s.losses())
				require.Empty(t, s.UpstreamProblems(t.Context(), 0))
				pullAfter(dropsConnection)
				require.Equal(t, want, s.losses(), "an outage brings no news")
				pullAfter(nil)
				require.Empty(t, s.losses())

				o.setFault(refuses("/app/", status, code))
				require.NoError(t, s.registries.Prefetch([]mirror.Pull{{ImageRef: images.ImageRef{Repository: lostApp, Tag: "1"}}}))
				time.Sleep(2 * time.Hour)
				require.Equal(t, want, s.losses(), "the fetch of a listed image is a check too")
				for _, task := range s.Tasks().Statuses() {
					require.Zero(t, task.FailingFor(), task.Name)
				}

				require.NoError(t, imagestest.DeleteManifest(t.Context(), s.store, lostApp, d, ""))
				require.Empty(t, s.losses())
			})
		})
	}
}

func TestRejectedLoginIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, s := virtualMirror(t, "upstream.example")
		o.image(t, "app:1", []byte("1"))
		s.pullImage(lostApp, "1")
		o.setFault(refuses("/", http.StatusUnauthorized, "UNAUTHORIZED"))
		s.pullImage(lostApp, "1")
		require.Empty(t, s.losses())
		require.Len(t, s.UpstreamProblems(t.Context(), 0), 1)
	})
}

// The base path of the API proves nothing if it needs no login.
func TestLoginThatTheTokenServerRejectsIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, opt := virtualOrigin(t)
		var isRejected atomic.Bool
		upstream := remotetest.WithTokens(o)
		opt.Dial = serveInMemory(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !isRejected.Load() || !refuses("/token", http.StatusUnauthorized, "UNAUTHORIZED")(w, r) {
				upstream.ServeHTTP(w, r)
			}
		})).dial
		opt.Name = "upstream.example"
		opt.Credentials = func(context.Context, bool) (string, string, error) { return remotetest.User, remotetest.Password, nil }
		store, r := newRegistries(t, mirror.Registry{Options: opt})
		s := &several{virtualClient(t, r.Mirrors()[0], api.New(r, api.Options{Secret: []byte("a secret of the test that is long")})), store, r}
		o.image(t, "app:1", []byte("1"))
		s.pullImage(lostApp, "1")
		isRejected.Store(true)
		time.Sleep(24 * time.Hour) // The token expires.
		s.pullImage(lostApp, "1")
		require.Empty(t, s.losses())
	})
}

func TestRefusedImageIsALossWhileItIsRestorable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, s := virtualMirror(t, "upstream.example")
		d, _ := o.image(t, "app:1", []byte("1"))
		s.pullImage(lostApp, "1")
		o.setFault(refuses("/manifests/", http.StatusForbidden, "DENIED"))
		s.refused(lostApp+"/manifests/1", http.StatusForbidden, "DENIED")
		list := s.losses()
		require.Len(t, list, 1)
		require.Equal(t, images.ImageRef{Repository: lostApp, Tag: "1", Digest: d}, list[0].Image)
		require.True(t, list[0].IsRemoved)
		time.Sleep(time.Until(list[0].RestorableUntil) + time.Second)
		require.Empty(t, s.losses())
	})
}

func TestLossesAreBounded(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		o, s := virtualMirror(t, "upstream.example")
		d, _ := o.image(t, "app:1", []byte("1"))
		image, err := o.Manifest(t.Context(), "app", d)
		require.NoError(t, err)
		for i := range withdrawn.MaxMarks + 1 {
			tag := fmt.Sprintf("v%03d", i)
			_, err := s.store.PutManifest(t.Context(), lostApp, images.PutManifest{Content: image.Content, Tags: []string{tag}, Origin: "upstream.example", Way: permit.Cache})
			require.NoError(t, err)
			s.get(lostApp + "/manifests/" + tag)
		}
		list, isFull, err := s.registries.Losses(t.Context(), func(string) bool { return true })
		require.NoError(t, err)
		require.True(t, isFull)
		require.Len(t, list, withdrawn.MaxMarks)
		require.Equal(t, "v000", list[0].Image.Tag)

		require.NoError(t, imagestest.DeleteTag(t.Context(), s.store, lostApp, "v000", ""))
		time.Sleep(time.Hour)
		s.get(lostApp + "/manifests/v500")
		require.Equal(t, "v500", s.losses()[withdrawn.MaxMarks-1].Image.Tag, "an outdated mark makes room")
	})
}

func TestLossesSurviveARestartAndNameTheirPlatforms(t *testing.T) {
	withService(t, "Quay", func(t *testing.T, s *service) {
		publisher := registrytest.New(t, "http://upstream.example").Via(virtualClient(t, nil, newHandler(s.Store).registry).client)
		publisher.Push("team/app", registrytest.Index(registrytest.Image("a"), registrytest.ImageFor("arm64", registrytest.Layer("b"))), "pulled")
		publisher.Push("team/app", registrytest.Index(registrytest.Image("c")), "checked")
		c := startCache(t, s.options)
		for range 2 {
			c.pullImage(cachedApp, "pulled")
			c.get(cachedApp + "/manifests/checked")
			s.setFault(refuses("/app/", http.StatusNotFound, "NAME_UNKNOWN"))
			time.Sleep(time.Hour)
		}
		restarted, err := mirror.NewRegistries(c.Store, []mirror.Registry{{Options: s.options}})
		require.NoError(t, err)
		defer restarted.Close()
		list, _, err := restarted.Losses(t.Context(), func(string) bool { return true })
		require.NoError(t, err)
		require.Len(t, list, 2)
		require.Empty(t, list[0].Platforms)
		require.Equal(t, []string{"linux/amd64/v1"}, list[1].Platforms)
	})
}

func TestRepositoryThatDeniesAnonymousClientsHasVanishedIfAnotherWorks(t *testing.T) {
	t.Parallel()
	for _, product := range []string{"GHCR", "Harbor"} {
		t.Run(product, func(t *testing.T) {
			withService(t, product, func(t *testing.T, s *service) {
				names := []string{"team/private", "team/deleted", "team/working"}
				c := startCache(t, s.options)
				pullAll := func() {
					for _, name := range names {
						c.pullImage("upstream.example/"+name, "1")
					}
					time.Sleep(time.Hour)
					c = startCacheOn(t, c.Store, s.options) // No tag has worked since this restart.
				}
				for i, name := range names {
					imagestest.PutImage(t, s.Store, name, uint64(i), "1")
				}
				pullAll()
				s.setFault(refuses("/token", http.StatusForbidden, "DENIED"))
				pullAll()
				require.Empty(t, c.losses(), "nothing works")

				s.setFault(nil)
				s.registry.(*remotetest.Fake).Private.Store(names[0], true)
				_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: names[1]})
				require.NoError(t, err)
				pullAll()
				list := c.losses()
				require.Len(t, list, 2)
				require.False(t, list[0].IsRemoved || list[1].IsRemoved)
			})
		})
	}
}

func TestHarborsRefusalOfAPlatformIsNoticedWithoutALogin(t *testing.T) {
	withService(t, "Harbor", func(t *testing.T, s *service) {
		platform := s.release()
		c := startCache(t, s.options)
		c.pullImage(cachedApp, "latest")
		s.registry.(*remotetest.Fake).Vulnerable.Store(platform.Digest, true)
		time.Sleep(time.Minute)
		byDigest := cachedApp + "/manifests/" + string(platform.Digest)
		c.refused(byDigest, http.StatusForbidden, "DENIED")
		require.Len(t, c.losses(), 1)
		s.setFault(respondsWith(http.StatusInternalServerError))
		for _, path := range []string{byDigest, cachedApp + "/manifests/latest"} {
			require.Equal(t, http.StatusBadGateway, c.do("GET", path).StatusCode, "an outage must not lift the refusal")
		}
	})
}

func TestForbiddenRepositoryHasVanished(t *testing.T) {
	forbids := refuses("/app/", http.StatusForbidden, "DENIED")
	blocks := func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/manifests/") {
			return forbids(w, r)
		}
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, `{"errors":[{"code":"DENIED","message":%q}]}`, images.ErrBlocked)
		return true
	}
	for name, c := range map[string]struct {
		fault              fault
		isPrivate, removes bool
	}{
		"public":  {fault: forbids},
		"private": {fault: forbids, isPrivate: true, removes: true},
		"blocked": {fault: blocks, removes: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o, opt := virtualOrigin(t)
				opt.Name = "upstream.example"
				opt.Private = func(string) bool { return c.isPrivate }
				store, r := newRegistries(t, mirror.Registry{Options: opt})
				s := &several{virtualClient(t, r.Mirrors()[0], api.New(r, api.Options{Secret: []byte("a secret of the test that is long")})), store, r}
				d, _ := o.image(t, "app:1", []byte("1"))
				s.pullImage(lostApp, "1")
				o.setFault(c.fault)
				time.Sleep(time.Minute)
				for _, reference := range []string{"1", string(d)} {
					if c.removes {
						s.refused(lostApp+"/manifests/"+reference, http.StatusForbidden, "DENIED")
					} else {
						require.Equal(t, d, s.pullImage(lostApp, reference))
					}
				}
				require.Equal(t, c.removes, s.losses()[0].IsRemoved)
			})
		})
	}
}
