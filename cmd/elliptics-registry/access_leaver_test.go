package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestLeaversTokensOfRobots(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const teamFile = `teams: {shop: {lead: [dev], developer: ["robot:ci@shop"]}}`
	for command, endsOtherTeams := range map[string]bool{
		"user rm lea":                 true,
		"team rm-member URL shop lea": false,
		"team apply URL FILE":         false,
	} {
		for _, keeps := range []bool{false, true} {
			t.Run(fmt.Sprint(command, " ", keeps), func(t *testing.T) {
				t.Parallel()
				s := newSiteWithTeams(t, s3test.NewServer(t))
				created := s.startWithTeams()
				create := func(user, action, body string) ops.NewToken {
					return registrytest.Decode[ops.NewToken](t, s.post(http.StatusCreated, user, "tokens/"+action, body))
				}
				s.post(http.StatusOK, "root", "teams/add", `{"team": "bank", "member": "lea", "role": "lead"}`)
				s.post(http.StatusOK, "root", "teams/add", `{"team": "bank", "member": "robot:ci@bank", "role": "reader"}`)
				ofBank := create("lea", "create", `{"robot": "ci@bank"}`)
				replacement := create("root", "rotate", `{"id": "`+created.ID+`"}`)
				rotated := create("lea", "rotate", `{"id": "`+replacement.ID+`"}`)
				ofUnknown := registrytest.Decode[ops.NewToken](t, s.Run(0, "token create --for robot:ci@shop --json"))
				run := func(flags string) string {
					if endsOtherTeams {
						return s.Run(0, command+flags)
					}
					return s.byURL(0, strings.Replace(command, "FILE", s.Write("teams.yml", teamFile), 1)+flags).ErrOut
				}

				preview := run(" --dry-run")
				require.Contains(t, preview, "would revoke 2 tokens of robot:ci@shop, which lea has created")
				require.Contains(t, preview, created.ID+" (never used)")
				require.Regexp(t, "creators are unknown.*"+ofUnknown.ID, preview)
				require.Equal(t, asLead, rightsIn("shop", s.login("lea", clitest.WorldPassword)))

				if keeps {
					require.Contains(t, run(" --keep-tokens"), "kept 2 tokens of robot:ci@shop")
				} else {
					require.Contains(t, run(""), "revoked 2 tokens of robot:ci@shop")
				}
				for secret, works := range map[string]bool{
					created.Secret: keeps, rotated.Secret: keeps, ofBank.Secret: keeps || !endsOtherTeams, replacement.Secret: true, ofUnknown.Secret: true,
				} {
					require.Equal(t, works, s.login("token", secret).Status("GET", "/v2/token") == http.StatusOK)
				}
			})
		}
	}
}

func TestRepetitionFinishesARemoval(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	nodes := ellipticstest.Start(t, 1)
	s := newSiteWithTeams(t, s3test.NewServer(t))
	s.Configure("embedded: "+s.Dir+"/data, sync: none", clitest.NodesOf(nodes)+", groups: [1]")
	require.NoError(t, s.Start())
	token, _, err := tokens.New(s.Storage.Store(), tokens.Options{}).Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:ci"}, By: "lea"})
	require.NoError(t, err)

	failure := nodes.Fail(0, wire.CmdWrite, -1, node.Fault{Status: wire.ErrIO})
	require.Regexp(t, `the password of "lea" is removed, but .* repeat the removal`, s.Run(cli.StatusIncomplete, "user rm lea"))
	require.NotContains(t, filetest.Read(t, s.Dir+"/users"), "lea:")
	failure.Stop()

	require.Contains(t, s.Run(0, "user rm lea"), token.ID)
	require.NotContains(t, s.Run(0, "token list"), token.ID)
	require.Contains(t, s.Run(cli.StatusProblems, "user rm lea"), `there is no user "lea"`)
}

func TestRepetitionRecordsTheRemovalOfAUserWithOnlyRules(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	nodes := ellipticstest.Start(t, 1)
	s := newTeamSite(t, s3test.NewServer(t))
	s.Configure("embedded: "+s.Dir+"/data, sync: none", clitest.NodesOf(nodes)+", groups: [1]")
	s.Configure("admins: [root]", "admins: [root, bob]")
	require.NoError(t, s.Start())
	s.Run(0, "user add bob")

	failure := nodes.Fail(0, wire.CmdWrite, -1, node.Fault{Status: wire.ErrIO})
	s.Run(cli.StatusIncomplete, "user rm bob")
	failure.Stop()

	repeated := s.Run(cli.StatusProblems, "user rm bob")
	require.Contains(t, s.Run(cli.StatusProblems, "user add bob"), "rules still name the removed user bob: operators")
	require.Contains(t, repeated, "needs --adopt")
}

func TestRemovalWithoutTheDataDisk(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	state, data := t.TempDir(), filepath.Join(s.Dir, "data")
	remove := func(status int, args ...string) string {
		t.Helper()
		args = append([]string{"user", "rm", "--config", s.File()}, args...)
		return clitest.RunProgram(t, []string{"XDG_STATE_HOME=" + state}, args...).Expect(t, status).ErrOut
	}
	s.Run(0, "user add early")
	neverStarted := remove(0, "early")

	token := s.startWithTeams()
	s.ShutDown()
	marker := filepath.Join(state, "elliptics-registry", "data-"+digest.FromString(data).Encoded()[:16])
	clitest.WriteWithParents(t, marker, data+"\n")
	require.NoError(t, os.Rename(data, data+".disk"))
	require.NoError(t, os.Mkdir(data, 0o700))

	remove(cli.StatusIncomplete, "lea", "--dry-run")
	require.Regexp(t, `the password of "lea" is removed, but .* repeat the removal.*mount its disk`, remove(cli.StatusIncomplete, "lea"))
	require.NotContains(t, filetest.Read(t, s.Dir+"/users"), "lea:")
	require.Contains(t, remove(cli.StatusIncomplete, "lea"), "mount its disk")
	require.Regexp(t, "holds no store.*repeat the removal", neverStarted)

	groups, err := node.Groups(data)
	require.NoError(t, err)
	require.Empty(t, groups, "the removal has created a store on the mount point")
	require.NoError(t, os.RemoveAll(data))
	require.NoError(t, os.Rename(data+".disk", data))
	require.Contains(t, remove(0, "lea"), token.ID)
}

func TestNewUserInheritsNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	s.Configure(`"group:developers", carol]`, `"group:developers", carol, dave, erin]`)
	s.Serve().Image("home/frank/app", "1", "frank", "left behind", nil)
	s.byURL(0, "user invite URL carol")
	s.Run(0, "user add dave")
	s.byURL(0, "user rm URL carol")
	s.Run(0, "user rm dave")
	s.Run(cli.StatusProblems, "user rm erin --dry-run")

	for name, want := range map[string]string{
		"carol": "rules still name the removed user carol: team",
		"dave":  "rules still name the removed user dave: team",
		"frank": "home/frank/** already has images",
	} {
		require.Contains(t, s.Run(cli.StatusProblems, "user add "+name), want)
		require.Contains(t, s.byURL(cli.StatusProblems, "user invite URL "+name).ErrOut, want)
	}
	s.byURL(0, "user invite URL carol --adopt")
	s.Run(0, "user add dave --adopt")
	s.Run(0, "user add erin") // Rules may name a user who has never existed.
}
