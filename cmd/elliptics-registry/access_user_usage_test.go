package main

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func (s teamSite) profile(name string) policy.Profile {
	var list accesscmd.UserList
	s.JSON(0, "user list", &list)
	for _, p := range list.Users {
		if p.Name == name {
			return p
		}
	}
	return policy.Profile{}
}

// The days of last use and the audit trail survive a failover, and a drill adds nothing to it.
func TestLastUseAndTrailAfterFailover(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	hq, dr := newSiteWithTeams(t, fake), newSecondSite(t, fake)
	robot := hq.startWithTeams()
	hq.join("bob")
	hq.manage(http.StatusCreated, "invite", `{"name": "invited"}`)
	began := time.Now().UTC().Truncate(24 * time.Hour)
	require.Equal(t, http.StatusOK, hq.login("bob", firstPassword).Status("GET", "/v2/token"))
	require.Equal(t, http.StatusOK, hq.login("token", robot.Secret).Status("GET", "/v2/teams/shop/app/manifests/v1"))
	clitest.Await(t, "the last use", func() bool { return !hq.profile("bob").Used.IsZero() })
	require.Contains(t, hq.API().Via(hq.Client).As("root", clitest.WorldPassword).Do("GET", "/ui/people", nil, "Accept", "text/html").Text(), hq.profile("bob").Used.Format(time.DateOnly))
	hq.Run(0, "token create --for robot:local --actions pull")
	hq.Run(0, "bucket sync")
	hq.ShutDown()

	drill := newSiteWithTeams(t, fake)
	drill.Run(0, "restore s3://images/production --drill --tokens")
	require.NoError(t, drill.Start())
	require.Equal(t, http.StatusOK, drill.login("dev", clitest.WorldPassword).Status("GET", "/v2/teams/shop/app/manifests/v1"))
	drill.ShutDown()

	dr.Run(0, "bucket sync")
	require.NotContains(t, dr.Run(0, importLogins+" --dry-run"), "audit trail")
	require.Contains(t, dr.Run(0, importLogins), "files of the audit trail")
	require.WithinRange(t, dr.profile("bob").Used, began, time.Now())
	require.Zero(t, dr.profile("bob").InvitedUntil)
	require.Zero(t, dr.profile("invited").Used)
	require.NotZero(t, dr.profile("invited").InvitedUntil)
	search := func(words string) web.Access {
		return registrytest.Decode[web.Access](t, dr.Get("root", "/ui/access?q="+words))
	}
	found := search("pull+teams/shop/app")
	require.Len(t, found.Audit, 1)
	require.Equal(t, robot.ID, found.Audit[0].Token)
	require.Empty(t, found.AuditNotices)
	require.Len(t, search("create+robot:local").Audit, 1, "a local command's record")
	require.True(t, slices.ContainsFunc(found.Tokens, func(token ops.Token) bool { return token.ID == robot.ID && !token.Used.IsZero() }))

	dr.manage(http.StatusOK, "remove", `{"name": "bob"}`)
	dr.manage(http.StatusCreated, "invite", `{"name": "bob"}`)
	require.Zero(t, dr.profile("bob").Used, "a new account inherits nothing")
}
