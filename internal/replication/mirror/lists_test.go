package mirror_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
)

func answersAfter(delay time.Duration) fault {
	return func(_ http.ResponseWriter, r *http.Request) bool { return sleep.For(r.Context(), delay) != nil }
}

func TestTagListIsCompleteWhilePagesArrive(t *testing.T) {
	t.Parallel()
	const tags = 30
	for name, c := range map[string]struct {
		product  remotetest.Product
		delay    time.Duration
		requests int // 0 if the list is incomplete
	}{
		"one slow page":         {remotetest.Product{}, 10 * time.Second, 1},
		"many slow pages":       {remotetest.Product{PageSize: 3}, 10 * time.Second, 10},
		"large pages":           {remotetest.Product{PageSize: 3, MaxPageSize: 1000}, 0, 2},
		"large pages refused":   {remotetest.Product{PageSize: 3, RefusesLargePages: true}, 0, 11},
		"throttled":             {remotetest.Product{PageSize: 5, Limit: remotetest.Limit{Requests: 4, Window: time.Second}}, 0, 7},
		"no answer":             {remotetest.Product{}, time.Hour, 0},
		"beyond the time limit": {remotetest.Product{PageSize: 1}, 10 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.product.NoLogin = true
				s := newService(t, c.product)
				s.addTags(tags)
				cache := startCache(t, s.options)
				cache.get(cachedApp + "/manifests/latest")
				time.Sleep(10 * time.Second)
				s.setFault(on("/tags/list", answersAfter(c.delay)))
				if c.requests == 0 {
					require.Contains(t, string(cache.get(cachedApp+"/tags/list").body), `["latest"]`)
					require.Contains(t, s.log.String(), "listing only the cached tags")
					return
				}
				require.Len(t, cache.listTags(cachedApp), tags)
				require.Equal(t, c.requests, strings.Count(fmt.Sprint(s.takeRequests()), "tags/list"))
			})
		})
	}
}
