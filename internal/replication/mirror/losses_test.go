package mirror_test

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

const lostApp = "upstream.example/app"

func (c *testMirror) losses() []mirror.Loss {
	list, _, err := c.Losses(c.t.Context(), func(string) bool { return true })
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

				require.NoError(t, s.store.DeleteManifest(t.Context(), lostApp, d, ""))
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
	synctest.Test(t, func(t *testing.T) {
		o, s := virtualMirror(t, "upstream.example")
		d, _ := o.image(t, "app:1", []byte("1"))
		image, err := o.Manifest(t.Context(), "app", d)
		require.NoError(t, err)
		for i := range 201 {
			tag := fmt.Sprintf("v%03d", i)
			_, err := s.store.PutManifest(t.Context(), lostApp, images.PutManifest{Content: image.Content, Tags: []string{tag}, Origin: "upstream.example"})
			require.NoError(t, err)
			s.get(lostApp + "/manifests/" + tag)
		}
		list, isFull, err := s.registries.Losses(t.Context(), func(string) bool { return true })
		require.NoError(t, err)
		require.True(t, isFull)
		require.Len(t, list, 200)
		require.Equal(t, "v001", list[0].Image.Tag)
	})
}
