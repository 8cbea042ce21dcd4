package follow_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Every poll needs more requests than the limit allows in a window. The test runs in virtual time,
// and counts windows.
func TestPollsProgressUnderRateLimits(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	products := []remotetest.Product{
		{Name: "hourly limit", Sources: []string{"invented"}, Limit: remotetest.Limit{Requests: 1, Window: time.Hour, RetryAfter: true}},
		{Name: "hourly limit without Retry-After", Sources: []string{"invented"}, Limit: remotetest.Limit{Requests: 1, Window: time.Hour}},
	}
	for _, product := range append(products, remotetest.Products...) {
		if product.Limit.Requests == 0 {
			continue
		}
		if product.Limit.Requests = 25; product.Limit.PullsOnly {
			product.Limit.Requests = 4
		}
		withProduct(t, product, func(t *testing.T, source, local *site) {
			names := []string{"shop/a", "shop/b"}
			for _, name := range names { // more tags than a window can resolve
				for i := range 3 {
					source.push(name, strings.Fields(strings.ReplaceAll("v_0 v_1 v_2 v_3 v_4 v_5 v_6 v_7 v_8 v_9", "_", fmt.Sprint(i)))...)
				}
			}
			for i := range 12 { // more repositories than a window can list
				names = append(names, fmt.Sprint("shop/small", i))
				source.push(names[len(names)-1], "v1")
			}
			f := local.followProject(source, names...)
			converge(t, f, source, local, product.Limit.Window)
			source.push("shop/a", "v00")
			source.push("shop/b", "v29", "v30")
			if provesDeletions(product) {
				require.NoError(t, imagestest.DeleteTag(t.Context(), source, "shop/b", "v15", ""))
			}
			converge(t, f, source, local, product.Limit.Window)
		})
	}
}

// Without Retry-After, a download that reaches the limit keeps trying after its pass has ended. The
// test varies the limit, so that the limit falls on each kind of request. The smallest limit allows
// a new token and one blob per window.
func TestPollsProgressWhereverTheLimitFalls(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for requests := 7; requests <= 14; requests++ {
		limit := remotetest.Limit{Requests: requests, Window: time.Hour}
		product := remotetest.Product{Name: fmt.Sprint(requests, " requests"), Sources: []string{"invented"}, Limit: limit}
		withProduct(t, product, func(t *testing.T, source, local *site) {
			names := []string{"shop/a", "shop/b", "shop/c"}
			for _, name := range names {
				source.push(name, "v1")
			}
			f := local.followProject(source, names...)
			converge(t, f, source, local, limit.Window)
			time.Sleep(limit.Window) // The next poll copies nothing, but searches for referrers.
			converge(t, f, source, local, limit.Window)
		})
	}
}

// withHourlyLimit runs a test with a source that sends Retry-After, and with one that does not. The
// source takes some time to answer, so that concurrent copies take turns.
func withHourlyLimit(t *testing.T, requests int, test func(t *testing.T, source, local *site)) {
	t.Parallel()
	for name, retryAfter := range map[string]bool{"with Retry-After": true, "without Retry-After": false} {
		limit := remotetest.Limit{Requests: requests, Window: time.Hour, RetryAfter: retryAfter}
		withProduct(t, remotetest.Product{Name: name, Sources: []string{"invented"}, Limit: limit}, func(t *testing.T, source, local *site) {
			product := *source.before.Load()
			source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
				time.Sleep(50 * time.Millisecond)
				product(w, r, registry)
			})
			test(t, source, local)
		})
	}
}

func TestPollsProgressWithMoreDeletionsThanTheLimit(t *testing.T) {
	withHourlyLimit(t, 10, func(t *testing.T, source, local *site) {
		old := strings.Fields("a b c d e f g h i j k l")
		source.push("shop/app", append(old, "v1")...)
		f := local.follow(source, func(o *follow.Options) {
			o.Client.Credentials = projectLogin
			o.Repositories = []string{"shop/app"}
			o.MaxChanged = 100
		})
		converge(t, f, source, local, time.Hour)
		for _, tag := range old {
			require.NoError(t, imagestest.DeleteTag(t.Context(), source, "shop/app", tag, ""))
		}
		converge(t, f, source, local, time.Hour)
	})
}

// The limit allows the search for the referrers of one index and its children, but not of four.
func TestPollsProgressWithLargeIndexes(t *testing.T) {
	withHourlyLimit(t, 20, func(t *testing.T, source, local *site) {
		for i := range 4 {
			var children []*images.Manifest
			for range 6 {
				children = append(children, source.push("shop/app"))
			}
			imagestest.PutIndex(t, source.Store, "shop/app", fmt.Sprint("v", i), children...)
		}
		converge(t, local.followProject(source, "shop/app"), source, local, time.Hour)
	})
}

// limitBlobs makes the source answer all requests for a repository's blobs with status 429.
func (s *site) limitBlobs(repository string) {
	s.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if strings.HasPrefix(r.URL.Path, "/v2/"+repository+"/blobs/") {
			w.WriteHeader(http.StatusTooManyRequests)
		} else {
			registry.ServeHTTP(w, r)
		}
	})
}

func TestWaitingDownloadDoesNotDelayOtherRepositories(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		defer time.Sleep(time.Hour) // synctest requires that the download has ended
		source.push("busy", "v1")
		source.push("quiet", "v1")
		source.limitBlobs("busy")
		require.Equal(t, 1, pass(t, f).Copying)
		m := source.push("quiet", "v2")
		pass(t, f)
		require.Equal(t, m.Digest, local.tags()["quiet:v2"])
	})
}

// converge runs one pass in each window of a rate limit, until the follower reports that it is in
// sync with the source.
func converge(t *testing.T, f *follow.Follower, source, local *site, window time.Duration) {
	t.Helper()
	start := time.Now()
	for windows := 0; f.Pass(t.Context()).Synced.Before(start); windows++ {
		require.NotEqual(t, follow.StateInSync, f.RunningState())
		time.Sleep(window) // This also lets the downloads end, which synctest requires after a failure.
		require.Less(t, windows, 100, told(f.Status()))
	}
	require.Equal(t, source.tags(), local.tags())
	time.Sleep(time.Second)
}

// interruptPoll pushes a tag to the repository "app", and runs a pass whose download of that tag
// fails because of a rate limit. It returns an hour later, when the limit has ended.
func interruptPoll(t *testing.T, f *follow.Follower, source *site) {
	t.Helper()
	source.push("app", "new")
	source.limitBlobs("app")
	require.Equal(t, 1, f.Pass(t.Context()).Copying)
	time.Sleep(time.Hour)
	source.intercept(nil)
}

// finishPoll runs the passes that an interrupted poll still needs.
func finishPoll(t *testing.T, f *follow.Follower) {
	t.Helper()
	require.Contains(t, f.Pass(t.Context()).Error, "the next pass continues")
	require.Empty(t, f.Pass(t.Context()).Error)
}

func TestResumedPollHoldsDeletionsOfARollback(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		first := source.push("app", "v1", "latest")
		pass(t, f)
		source.push("app", "v2", "latest")
		pass(t, f)
		interruptPoll(t, f, source)
		source.setTag("app", "latest", first)
		require.NoError(t, imagestest.DeleteTag(t.Context(), source, "app", "v2", ""))
		finishPoll(t, f)
		require.Equal(t, 2, f.Pass(t.Context()).Held)
		require.Contains(t, local.tags(), "app:v2")
	})
}

func TestResumedPollSkipsAConfirmedMoveThatIsOutdated(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		first := source.push("web", "latest")
		pass(t, f)
		second := source.push("web", "latest")
		pass(t, f)
		source.setTag("web", "latest", first)
		interruptPoll(t, f, source)
		require.Equal(t, []string{"web:latest"}, local.confirm())
		source.setTag("web", "latest", second)
		finishPoll(t, f)
		require.Equal(t, second.Digest, local.tags()["web:latest"])
		pass(t, f)
	})
}

func TestResumedPollSearchesTagsThatItHasVerified(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		m := source.push("app", "v1")
		pass(t, f)
		signature := imagestest.Attach(t, source.Store, "app", m, "signature")
		interruptPoll(t, f, source)
		finishPoll(t, f)
		require.True(t, local.has("app", signature.Digest))
	})
}
