package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestLockoutIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	rules := "status: {notices: [requests-refused]}" + fmt.Sprintf(monitoredRules, passwords(t, "alice", "bob", "carol", "dave", "erin")) +
		`    - {name: shop, repositories: ["shop/**"], pull: [users]}`
	r := configFile{http: fixedPort(t), more: rules}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	pull := func(want int, users ...string) {
		for _, user := range users {
			as(t, user).Expect(want, "GET", r.url+"/v2/shop/app/manifests/1", nil)
		}
	}
	pushImage(t, r.url, "alice", "shop/app", "1")
	pull(http.StatusOK, "bob", "carol", "dave")

	r.reloadWith("shop/**", "shops/**")
	pull(http.StatusForbidden, "bob", "carol", "erin")
	status.RequireHealthy(t) // Only two of these logins used to work.
	pull(http.StatusOK, "alice", "alice", "alice", "alice")
	pull(http.StatusForbidden, "dave")
	status.RequireHealthy(t) // Most requests work.
	pull(http.StatusForbidden, "bob", "carol", "dave")
	status.Await(t, "auth-lockout")

	r.restart()
	pull(http.StatusForbidden, "bob", "carol", "dave")
	status.Rehearse(t, "auth-lockout", func(p problem.Problem) {
		require.Equal(t, problem.Critical, p.Severity, "the recommended alerts page for critical problems")
		require.Contains(t, p.Cause, "Repositories: shop/app.")
		r.reloadWith("shops/**", "shop/**")
	})
}
