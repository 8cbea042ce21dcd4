package web

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestTagsShowTheLastPullOfAnyPlatform(t *testing.T) {
	s := newSite(t)
	s.build("unused", "1")
	platform := s.build("used")
	s.put("app", registrytest.IndexOf(platform), "ci", "2")
	s.images.Pulled("app", platform.Digest)
	for range 2 {
		var v RepositoryPage
		s.view("/ui/repository/app?sort=version", &v)
		require.NotZero(t, v.Images[0].Pulled)
		require.Zero(t, v.Images[1].Pulled)
		require.NoError(t, s.images.StorePulls(t.Context()))
	}
}

func TestChartOfPulls(t *testing.T) {
	s := newSite(t)
	s.build("layer", "1")
	counter := pullcounts.New(s.images)
	s.handler.opt.PullCounts = counter
	pull := func() {
		stop := counter.Start()
		counter.Add("app")
		stop()
	}
	pull()
	require.Regexp(t, `(?s)<b>1 pull</b> in 90 days.*height="100"><title>[-\d]+: 1 pull<`, s.expect(http.StatusOK, "/ui/repository/app"))

	s.storage.Damage(1, db.PullCountsKey("app"))
	s.requireNotice("/ui/repository/app", "The chart of pulls is missing")
	pull()
	require.Contains(t, s.expect(http.StatusOK, "/ui/repository/app"), "<b>1 pull</b>")
}
