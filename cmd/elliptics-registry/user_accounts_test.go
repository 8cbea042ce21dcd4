package main

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const firstPassword, secondPassword = "first s3cr3t", "second s3cr3t"

// teamSite is a registry with accounts, whose password file has the administrator root.
type teamSite struct{ *worldSite }

func newTeamSite(t *testing.T, fake *s3test.Server) teamSite {
	return teamSite{newAuditedSite(t, fake, []string{"root"}, `auth: {htpasswd: {realm: test, path: USERS}, accounts: {groups: [developers]}}
policy:
  groups: {developers: [], admins: [root]}
  access:
    - {name: team, repositories: ["team/**"], push: ["group:developers", carol]}
    - {name: home, repositories: ["home/{user}/**"], push: [users]}
    - {name: operators, repositories: ["**"], push: [root], admin: ["group:admins"]}
`)}
}

func (s teamSite) login(user, password string) registrytest.Client {
	return registrytest.New(s.t, s.base).Via(s.client).As(user, password)
}

// push returns the status of the start of an upload to the team's repository.
func (s teamSite) push(user, password string) int {
	return s.login(user, password).Status("POST", "/v2/team/app/blobs/uploads/")
}

func (s teamSite) manage(status int, action, body string) []byte {
	return s.must(status, "root", "POST", "/ui/accounts/"+action, "application/json", []byte(body))
}

func (s teamSite) invite(name string) (link string) {
	return registrytest.Decode[apiclient.Invitation](s.t, s.manage(http.StatusCreated, "invite", `{"name": "`+name+`", "groups": "developers"}`)).URL
}

func (s teamSite) accept(status int, link string) {
	s.t.Helper()
	s.api().Via(s.client).PostJSON(status, "/ui/invitation", fmt.Sprintf(`{"code": %q, "password": %q}`, link, firstPassword))
}

func (s teamSite) changePassword(status int, user, current string) {
	s.t.Helper()
	s.login(user, firstPassword).PostJSON(status, "/ui/accounts/password", fmt.Sprintf(`{"current": %q, "password": %q}`, current, secondPassword))
}

// byURL runs a command with the stored login of root, and requires an exit status.
func (s teamSite) byURL(status int, args string) result {
	s.t.Helper()
	s.write("config.json", dockerConfig(s.base, "root:"+worldPassword))
	r := runProgram(s.t, []string{"DOCKER_CONFIG=" + s.dir}, strings.Fields(strings.Replace(args, "URL", s.base, 1))...)
	require.Equal(s.t, status, r.status, "%s: %s%s", args, r.out, r.errOut)
	return r
}

func TestAccountCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	s.serve().image("home/carol/app", "1", "carol", "left behind", nil)

	invited := s.byURL(0, "user invite URL bob --group developers")
	require.NotContains(t, invited.errOut, "warning")
	code, isLink := strings.CutPrefix(strings.TrimSpace(invited.out), s.base+"/ui/invitation#")
	require.True(t, isLink, invited.out)
	s.accept(http.StatusBadRequest, "")
	s.accept(http.StatusForbidden, code+"A")
	s.accept(http.StatusOK, code)
	s.accept(http.StatusForbidden, code)
	created := registrytest.Decode[newToken](t, s.run(0, "token create --for bob --repositories team/** --actions push --json"))
	require.Empty(t, created.Warnings)
	require.Equal(t, http.StatusAccepted, s.push("token", created.Secret))
	s.changePassword(http.StatusForbidden, "bob", created.Secret)

	carol := registrytest.Decode[apiclient.Invitation](t, s.byURL(0, "user invite URL carol --json").out)
	require.Regexp(t, `rules name carol.*: team the home home/carol/\*\* has`, fmt.Sprint(carol.Warnings))
	require.Equal(t, "bob\ncarol\nroot\n", s.byURL(0, "user list URL").out)
	require.Equal(t, "bob\ncarol\nroot\n", s.run(0, "user list"))
	require.Contains(t, s.run(cli.StatusProblems, "user add bob"), "the name of an account")
	require.Contains(t, s.byURL(cli.StatusUsage, "user add URL dave").errOut, "user invite")
	require.Contains(t, s.byURL(cli.StatusProblems, "user invite URL bob").errOut, "--reset")
	s.manage(http.StatusConflict, "invite", `{"name": "root"}`)
	s.manage(http.StatusBadRequest, "invite", `{"name": "users"}`)
	s.manage(http.StatusBadRequest, "groups", `{"name": "bob", "groups": "admins"}`)
	ofRoot := registrytest.Decode[newToken](t, s.run(0, "token create --for root --json"))
	s.byURL(cli.StatusUsage, "user rm URL bob --token-file "+s.write("token", s.byURL(0, "token rotate URL "+ofRoot.ID).out))

	s.byURL(0, "user set-groups URL bob")
	require.Equal(t, http.StatusForbidden, s.push("token", created.Secret))
	s.byURL(0, "user rm URL bob")
	require.Equal(t, http.StatusUnauthorized, s.push("token", created.Secret))
	require.NotContains(t, s.run(0, "token list"), "bob")
	s.run(0, "user rm carol")
	s.accept(http.StatusForbidden, carol.URL)

	s.shutDown()
	audit := filetest.Read(t, filepath.Join(s.dir, "audit.log"))
	require.Regexp(t, `(?s)"user invite".*"developers".*"user passwd","user":"bob".*"user set-groups".*"user rm","user":"root"`, audit)
	require.NotContains(t, audit, code)
}

func TestConfigurationDecidesTheGroupsOfAccounts(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	s.serve().image("team/app", "1", "root", "the app", nil)
	s.accept(http.StatusOK, s.invite("bob"))
	require.Equal(t, http.StatusAccepted, s.push("bob", firstPassword))
	require.Regexp(t, `^ACTION.*\npull +yes +team\n`, s.run(0, "check-access bob team/app"))

	s.configure("groups: [developers]", "groups: []")
	require.Contains(t, s.byURL(cli.StatusProblems, "check-config "+s.dir+"/registry.yml --plan URL").out, "bob")
	reloadServer(t, s.server)
	require.Equal(t, http.StatusForbidden, s.push("bob", firstPassword))
}

func TestNewPasswordEndsATokenThatIsBeingRequested(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	require.NoError(t, s.start())
	s.accept(http.StatusOK, s.invite("bob"))
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.base, "http://"))
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(storeTimeout)))
	responses := bufio.NewReader(conn)
	send := func(status int, text string) []byte {
		_, err := io.WriteString(conn, text)
		require.NoError(t, err)
		resp, err := http.ReadResponse(responses, nil)
		require.NoError(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.Equal(t, status, resp.StatusCode, string(body))
		return body
	}

	// The registry asks for the body after it has checked the login.
	login := base64.StdEncoding.EncodeToString([]byte("bob:" + firstPassword))
	send(http.StatusContinue, "POST /ui/tokens/create HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic "+login+
		"\r\nContent-Type: application/json\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
	s.changePassword(http.StatusOK, "bob", firstPassword)
	late := registrytest.Decode[newToken](t, send(http.StatusCreated, "{}"))
	require.Equal(t, http.StatusUnauthorized, s.push("token", late.Secret))

	fresh := s.login("bob", secondPassword).PostJSON(http.StatusCreated, "/ui/tokens/create", "{}")
	require.Equal(t, http.StatusAccepted, s.push("token", registrytest.Decode[newToken](t, fresh.Content).Secret))
}

func TestProblemsOfAccounts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	require.NoError(t, s.start())
	status := problemtest.Registry{URL: s.base, User: "root", Password: worldPassword}
	s.accept(http.StatusOK, s.invite("bob"))

	s.write("users", usersWith(t, worldPassword, "root", "bob"))
	status.Rehearse(t, "auth-account-hidden", func(problem.Problem) {
		require.Equal(t, http.StatusForbidden, s.push("bob", worldPassword), "the file's user gets no stored groups")
		s.write("users", usersWith(t, worldPassword, "root"))
	})

	records := s.storage.Store()
	servertest.DamageList(t, records, db.RevocationsList)
	require.NoError(t, records.Append(t.Context(), db.RevocationsList, format.Add("another", records.Now())))
	status.Rehearse(t, "auth-accounts-damaged", func(problem.Problem) {
		require.Equal(t, http.StatusServiceUnavailable, s.login("bob", firstPassword).Status("GET", "/v2/token"))
		require.Contains(t, runIn(t, s.dir, "fsck", "--repair").out, "damaged list")
	})
	require.Equal(t, http.StatusAccepted, s.push("bob", firstPassword))

	s.write("users", usersWith(t, worldPassword, "root", "bob"))
	s.run(0, "user rm bob")
	require.Equal(t, "root\n", s.run(0, "user list"))
}

func TestBackupsTreatAccountsAsTokens(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := newTeamSite(t, fake), newTeamSite(t, fake)
	live.serve().image("team/app", "1", "root", "the app", nil)
	for _, name := range []string{"kept", "leaver", "changer", "disk"} {
		live.accept(http.StatusOK, live.invite(name))
	}
	link := live.invite("slow")
	var first bucket.Status
	live.json(0, "bucket sync", &first)
	live.shutDown()
	live.copyDataTo(&older.bucketSite)
	require.NoError(t, live.start())
	live.manage(http.StatusOK, "remove", `{"name": "leaver"}`)
	live.changePassword(http.StatusOK, "changer", firstPassword)
	live.accept(http.StatusOK, link)
	live.invite("later")
	live.run(0, "bucket sync")
	live.run(0, "export "+live.dir+"/export")
	live.shutDown()
	pull := func(s teamSite, user string) int {
		return s.login(user, firstPassword).Status("GET", "/v2/team/app/tags/list")
	}
	requireNothingRevived := func(s teamSite) {
		t.Helper()
		require.NoError(t, s.start())
		require.Equal(t, []int{200, 401, 401}, []int{pull(s, "kept"), pull(s, "leaver"), pull(s, "changer")})
		s.accept(http.StatusForbidden, link)
		s.shutDown()
	}

	without, earlier := newTeamSite(t, fake), newTeamSite(t, fake)
	without.run(0, "restore s3://images/production --drill")
	require.Equal(t, "root\n", without.run(0, "user list"))
	output := earlier.run(0, "restore s3://images/production --drill --tokens --snapshot "+first.Snapshot)
	require.Contains(t, output, `the account "later" was created or changed after`)
	require.NotContains(t, output, `"kept"`)
	requireNothingRevived(earlier)

	imported := newTeamSite(t, s3test.NewServer(t))
	imported.run(0, "import "+live.dir+"/export")
	require.Equal(t, "root\n", imported.run(0, "user list"))
	imported.run(0, "import "+live.dir+"/export --tokens")
	require.Equal(t, "changer\ndisk\nkept\nlater\nroot\nslow\n", imported.run(0, "user list"))

	require.NoError(t, older.start())
	await(t, "the comparison", func() bool { return pull(older, "leaver") == http.StatusUnauthorized })
	older.manage(http.StatusOK, "remove", `{"name": "disk"}`)
	older.shutDown()
	advice := older.run(cli.StatusProblems, "bucket sync")
	require.Contains(t, advice, `the removal of the account "leaver"`)
	require.Contains(t, advice, "user rm URL disk")
	older.run(0, "bucket claim")

	recovered := newTeamSite(t, fake)
	recovered.configure("bucket: {", "bucket: {restore: true, ")
	requireNothingRevived(recovered)
}

func TestLocalRemovalOfAnAccountInADamagedList(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	require.NoError(t, s.start())
	s.accept(http.StatusOK, s.invite("bob"))
	records := s.storage.Store()
	servertest.DamageList(t, records, db.RevocationsList)
	require.NoError(t, records.Append(t.Context(), db.RevocationsList, format.Add("another", records.Now())))

	require.Contains(t, s.run(0, "user rm bob"), `removed the user "bob"`)
	require.Contains(t, s.run(cli.StatusProblems, "user rm bob"), `there is no user "bob"`)
}

func TestLocalRemovalOfAUserOfAnIssuer(t *testing.T) {
	t.Parallel()
	s := newAuditedSite(t, s3test.NewServer(t), nil, `auth: {oidc: [{name: company, issuer: "https://127.0.0.1:1", audience: registry, claims: {org: shop}}]}
policy: {access: [{name: all, repositories: ["**"], pull: ["company:*"]}]}
`)
	require.NoError(t, s.start())
	_, _, err := tokens.New(s.storage.Store(), tokens.Options{}).Create(t.Context(), tokens.Token{For: policy.User{Name: "company:sam"}})
	require.NoError(t, err)

	require.Contains(t, s.run(cli.StatusProblems, "user rm robot:ci"), "token revoke")
	require.Contains(t, s.run(0, "user rm company:sam"), "the issuer must refuse the user too")
	require.NotContains(t, s.run(0, "token list"), "company:sam")
}
