package server_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestUnenforceableBudgetIsReported(t *testing.T) {
	t.Parallel()
	const rules = `policy: {retention: [{name: builds, repositories: [app], tags: ["*"], bytes: 100B}]}`
	r := configFile{more: rules}.start(t)
	pushImage(t, r.url, "", "app", "1")
	r.status().Rehearse(t, "retention-budget-exceeded", func(problem.Problem) {
		client := registrytest.New(t, r.url)
		client.GetJSON("/ui/space", new(any)) // Unlike the page, this waits for the measurement.
		page := client.Expect(http.StatusOK, http.MethodGet, "/ui/space", nil, "Accept", "text/html")
		require.Regexp(t, `(?s)builds.*too small.*<meter max="100".*used <time`, string(page.Content))
		r.reloadWith("100B", "1GiB")
	})

	records := r.Storage().Store()
	require.NoError(t, records.Append(t.Context(), db.PulledList("app"), format.Add(db.PackDigest(registrytest.Image("x").Digest), records.Now())))
	servertest.DamageList(t, records, db.PulledList("app"))
	r.status().Rehearse(t, "retention-budget-unmeasured", func(problem.Problem) {
		_, err := fsck.Repair(t.Context(), r.Storage(), fsck.Options{Consent: check.DiscardUnreadable, Images: db.Options{Rules: servertest.Load(t, r.file).Policy}})
		require.NoError(t, err)
	})
}

func TestReloadRefreshesPreviews(t *testing.T) {
	t.Parallel()
	r := configFile{more: `policy:
  retention: [{name: first-budget, repositories: [app], tags: ["*"], bytes: 1GiB}]
  quotas: [{name: first-quota, prefix: app, bytes: 1GiB}]`}.start(t)
	pushImage(t, r.url, "", "app", "1")
	space := func() string {
		return registrytest.New(t, r.url).Expect(http.StatusOK, http.MethodGet, "/ui/space", nil).Text()
	}
	for _, rule := range []string{"budget", "quota"} {
		require.Contains(t, space(), "first-"+rule)
		r.reloadWith("first-"+rule, "second-"+rule)
		require.Contains(t, space(), "second-"+rule)
	}
}
