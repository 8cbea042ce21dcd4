package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestWithdrawnImageIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	origin := configFile{}.start(t)
	image := pushImage(t, origin.url, "", "team/app", "1")
	address, err := url.Parse(origin.url)
	require.NoError(t, err)
	var status atomic.Int32 // upstream's answer for manifests, or 0
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status.Load() == 0 || !strings.Contains(r.URL.Path, "/manifests/") {
			httputil.NewSingleHostReverseProxy(address).ServeHTTP(w, r)
			return
		}
		w.WriteHeader(int(status.Load()))
		fmt.Fprint(w, `{"errors":[{"code":"DENIED"}]}`)
	}))
	t.Cleanup(upstream.Close)
	r := configFile{more: fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q, check: 0s}]}", upstream.URL)}.start(t)
	pullAfter := func(upstreamStatus int32, want int) {
		status.Store(upstreamStatus)
		anonymous(t).Expect(want, "GET", r.url+"/v2/hub.test/team/app/manifests/1", nil)
	}
	pullAfter(0, http.StatusOK)

	pullAfter(http.StatusForbidden, http.StatusForbidden)
	r.status().Rehearse(t, "mirror-image-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, "hub.test/team/app@"+image)
		require.Equal(t, problem.Warning, p.Severity)
		pullAfter(0, http.StatusOK)
	})

	pullAfter(http.StatusUnauthorized, http.StatusOK)
	r.status().Rehearse(t, "mirror-image-vanished", func(p problem.Problem) {
		require.Contains(t, p.Cause, "hub.test/team/app:1")
		require.Contains(t, anonymous(t).Do("GET", r.url+"/ui/cache", nil, "Accept", "application/json").Text(), image)
		r.status().RequireHealthy(t)
		anonymous(t).Expect(http.StatusAccepted, "DELETE", r.url+"/v2/hub.test/team/app/manifests/"+image, nil)
	})
}
