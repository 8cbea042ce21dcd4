package mirror_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
)

// logInToHarbor makes the projects private, and gives the cache a login.
func (s *service) logInToHarbor(password string) {
	s.registry.(*remotetest.Fake).Public = false
	s.options.Credentials = func(context.Context, bool) (string, string, error) { return remotetest.User, password, nil }
	s.options.Private = func(string) bool { return true }
	imagestest.PutImage(s.t, s.Store, "shop/app", 1, "1")
	imagestest.PutImage(s.t, s.Store, "forbidden/app", 2, "1")
}

func TestWrongNamesInHarborAreTheClientsMistakes(t *testing.T) {
	withService(t, "Harbor", func(t *testing.T, s *service) {
		s.logInToHarbor(remotetest.Password)
		c := startCache(t, s.options)
		for range 2 {
			c.refused("upstream.example/app/manifests/1", http.StatusNotFound, "NAME_UNKNOWN")
			require.Empty(t, c.UpstreamProblems(t.Context(), 0))
		}
		require.Empty(t, s.log.String())
		for _, project := range []string{"forbidden", "forbidden", "unknown", "unknown"} {
			c.refused("upstream.example/"+project+"/app/manifests/1", http.StatusForbidden, "DENIED")
			require.Empty(t, c.UpstreamProblems(t.Context(), 0))
			time.Sleep(time.Second)
		}
	})
}

func TestWrongPasswordForHarborIsAProblem(t *testing.T) {
	withService(t, "Harbor", func(t *testing.T, s *service) {
		s.logInToHarbor("wrong")
		c := startCache(t, s.options)
		c.refused("upstream.example/shop/app/manifests/1", http.StatusForbidden, "DENIED")
		require.Len(t, c.UpstreamProblems(t.Context(), 0), 1)
	})
}
