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

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const firstPassword, secondPassword = "first s3cr3t", "second s3cr3t"

// teamSite is a registry with accounts, whose password file has the administrator root.
type teamSite struct{ *clitest.WorldSite }

func newTeamSite(t *testing.T, fake *s3test.Server) teamSite {
	return teamSite{clitest.NewAuditedSite(t, fake, []string{"root"}, `auth: {htpasswd: {realm: test, path: USERS}, accounts: {groups: [developers]}}
policy:
  groups: {developers: [], admins: [root]}
  access:
    - {name: team, repositories: ["team/**"], push: ["group:developers", carol]}
    - {name: home, repositories: ["home/{user}/**"], push: [users]}
    - {name: operators, repositories: ["**"], push: [root], admin: ["group:admins"]}
`)}
}

func (s teamSite) login(user, password string) registrytest.Client {
	return registrytest.New(s.T, s.Base).Via(s.Client).As(user, password)
}

// push returns the status of the start of an upload to the team's repository.
func (s teamSite) push(user, password string) int {
	return s.login(user, password).Status("POST", "/v2/team/app/blobs/uploads/")
}

func (s teamSite) manage(status int, action, body string) []byte {
	return s.Must(status, "root", "POST", "/ui/accounts/"+action, "application/json", []byte(body))
}

func (s teamSite) invite(name string) (link string) {
	return registrytest.Decode[ops.Invitation](s.T, s.manage(http.StatusCreated, "invite", `{"name": "`+name+`", "groups": "developers"}`)).URL
}

func (s teamSite) accept(status int, link string) {
	s.T.Helper()
	s.API().Via(s.Client).PostJSON(status, "/ui/invitation", fmt.Sprintf(`{"code": %q, "password": %q}`, link, firstPassword))
}

func (s teamSite) changePassword(status int, user, current string) {
	s.T.Helper()
	s.login(user, firstPassword).PostJSON(status, "/ui/accounts/password", fmt.Sprintf(`{"current": %q, "password": %q}`, current, secondPassword))
}

// byURL runs a command with the stored login of root, and requires an exit status.
func (s teamSite) byURL(status int, args string) clitest.Result {
	s.T.Helper()
	s.Write("config.json", clitest.DockerConfig(s.Base, "root:"+clitest.WorldPassword))
	r := clitest.RunProgram(s.T, []string{"DOCKER_CONFIG=" + s.Dir}, strings.Fields(strings.Replace(args, "URL", s.Base, 1))...)
	require.Equal(s.T, status, r.Status, "%s: %s%s", args, r.Out, r.ErrOut)
	return r
}

func TestAccountCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	s.Serve().Image("home/carol/app", "1", "carol", "left behind", nil)

	invited := s.byURL(0, "user invite URL bob --group developers")
	require.NotContains(t, invited.ErrOut, "warning")
	code, isLink := strings.CutPrefix(strings.TrimSpace(invited.Out), s.Base+"/ui/invitation#")
	require.True(t, isLink, invited.Out)
	s.accept(http.StatusBadRequest, "")
	s.accept(http.StatusForbidden, code+"A")
	s.accept(http.StatusOK, code)
	s.accept(http.StatusForbidden, code)
	created := registrytest.Decode[ops.NewToken](t, s.Run(0, "token create --for bob --repositories team/** --actions push --json"))
	require.Empty(t, created.Warnings)
	require.Equal(t, http.StatusAccepted, s.push("token", created.Secret))
	s.changePassword(http.StatusForbidden, "bob", created.Secret)

	carol := registrytest.Decode[ops.Invitation](t, s.byURL(0, "user invite URL carol --adopt --json").Out)
	require.Regexp(t, `rules name carol.*: team the home home/carol/\*\* has`, fmt.Sprint(carol.Warnings))
	require.Equal(t, "bob\ncarol\nroot\n", s.byURL(0, "user list URL").Out)
	require.Equal(t, "bob\ncarol\nroot\n", s.Run(0, "user list"))
	require.Contains(t, s.Run(cli.StatusProblems, "user add bob"), "the name of an account")
	require.Contains(t, s.byURL(cli.StatusUsage, "user add URL dave").ErrOut, "user invite")
	require.Contains(t, s.byURL(cli.StatusProblems, "user invite URL bob").ErrOut, "--reset")
	s.manage(http.StatusConflict, "invite", `{"name": "root"}`)
	s.manage(http.StatusBadRequest, "invite", `{"name": "users"}`)
	s.manage(http.StatusBadRequest, "groups", `{"name": "bob", "groups": "admins"}`)
	ofRoot := registrytest.Decode[ops.NewToken](t, s.Run(0, "token create --for root --json"))
	s.byURL(cli.StatusUsage, "user rm URL bob --token-file "+s.Write("token", s.byURL(0, "token rotate URL "+ofRoot.ID).Out))

	s.byURL(0, "user set-groups URL bob")
	require.Equal(t, http.StatusForbidden, s.push("token", created.Secret))
	s.byURL(0, "user rm URL bob")
	require.Equal(t, http.StatusUnauthorized, s.push("token", created.Secret))
	require.NotContains(t, s.Run(0, "token list"), "bob")
	s.Run(0, "user rm carol")
	s.accept(http.StatusForbidden, carol.URL)

	s.ShutDown()
	audit := filetest.Read(t, filepath.Join(s.Dir, "audit.log"))
	require.Regexp(t, `(?s)"user invite".*"developers".*"user passwd","user":"bob".*"user set-groups".*"user rm","user":"root"`, audit)
	require.NotContains(t, audit, code)
}

func TestConfigurationDecidesTheGroupsOfAccounts(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	s.Serve().Image("team/app", "1", "root", "the app", nil)
	s.accept(http.StatusOK, s.invite("bob"))
	require.Equal(t, http.StatusAccepted, s.push("bob", firstPassword))
	require.Regexp(t, `^ACTION.*\npull +yes +team\n`, s.Run(0, "check-access bob team/app"))

	s.Configure("groups: [developers]", "groups: []")
	require.Contains(t, s.byURL(cli.StatusProblems, "check-config "+s.Dir+"/registry.yml --plan URL").Out, "bob")
	clitest.ReloadServer(t, s.Server)
	require.Equal(t, http.StatusForbidden, s.push("bob", firstPassword))
}

func TestNewPasswordEndsATokenThatIsBeingRequested(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	require.NoError(t, s.Start())
	s.accept(http.StatusOK, s.invite("bob"))
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.Base, "http://"))
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(clitest.StoreTimeout)))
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
	late := registrytest.Decode[ops.NewToken](t, send(http.StatusCreated, "{}"))
	require.Equal(t, http.StatusUnauthorized, s.push("token", late.Secret))

	fresh := s.login("bob", secondPassword).PostJSON(http.StatusCreated, "/ui/tokens/create", "{}")
	require.Equal(t, http.StatusAccepted, s.push("token", registrytest.Decode[ops.NewToken](t, fresh.Content).Secret))
}

func TestProblemsOfAccounts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	require.NoError(t, s.Start())
	status := problemtest.Registry{URL: s.Base, User: "root", Password: clitest.WorldPassword}
	s.accept(http.StatusOK, s.invite("bob"))

	s.Write("users", clitest.UsersWith(t, clitest.WorldPassword, "root", "bob"))
	status.Rehearse(t, "auth-account-hidden", func(problem.Problem) {
		require.Equal(t, http.StatusForbidden, s.push("bob", clitest.WorldPassword), "the file's user gets no stored groups")
		s.Write("users", clitest.UsersWith(t, clitest.WorldPassword, "root"))
	})

	records := s.Storage.Store()
	servertest.DamageList(t, records, db.RevocationsList)
	require.NoError(t, records.Append(t.Context(), db.RevocationsList, format.Add("another", records.Now())))
	status.Rehearse(t, "auth-accounts-damaged", func(problem.Problem) {
		require.Equal(t, http.StatusServiceUnavailable, s.login("bob", firstPassword).Status("GET", "/v2/token"))
		require.Equal(t, http.StatusServiceUnavailable, s.push("bob", firstPassword))
		require.Contains(t, s.Run(cli.StatusProblems, "fsck --repair"), "damaged list")
		require.Equal(t, http.StatusServiceUnavailable, s.login("bob", firstPassword).Status("GET", "/v2/token"))
		s.Run(0, "repair --accept-loss")
	})
	require.Equal(t, http.StatusAccepted, s.push("bob", firstPassword))

	s.Write("users", clitest.UsersWith(t, clitest.WorldPassword, "root", "bob"))
	s.Run(0, "user rm bob")
	require.Equal(t, "root\n", s.Run(0, "user list"))
}

func TestBackupsTreatAccountsAsTokens(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := newTeamSite(t, fake), newTeamSite(t, fake)
	live.Serve().Image("team/app", "1", "root", "the app", nil)
	for _, name := range []string{"kept", "leaver", "changer", "disk"} {
		live.accept(http.StatusOK, live.invite(name))
	}
	link := live.invite("slow")
	var first bucket.Status
	live.JSON(0, "bucket sync", &first)
	live.ShutDown()
	live.CopyDataTo(&older.Site)
	require.NoError(t, live.Start())
	live.manage(http.StatusOK, "remove", `{"name": "leaver"}`)
	live.changePassword(http.StatusOK, "changer", firstPassword)
	live.accept(http.StatusOK, link)
	live.invite("later")
	live.Run(0, "bucket sync")
	live.Run(0, "export "+live.Dir+"/export")
	live.ShutDown()
	pull := func(s teamSite, user string) int {
		return s.login(user, firstPassword).Status("GET", "/v2/team/app/tags/list")
	}
	requireNothingRevived := func(s teamSite) {
		t.Helper()
		require.NoError(t, s.Start())
		require.Equal(t, []int{200, 401, 401}, []int{pull(s, "kept"), pull(s, "leaver"), pull(s, "changer")})
		s.accept(http.StatusForbidden, link)
		s.ShutDown()
	}

	without, earlier := newTeamSite(t, fake), newTeamSite(t, fake)
	without.Run(0, "restore s3://images/production --drill")
	require.Equal(t, "root\n", without.Run(0, "user list"))
	output := earlier.Run(0, "restore s3://images/production --drill --tokens --snapshot "+first.Snapshot)
	require.Contains(t, output, `the account "later" was created or changed after`)
	require.NotContains(t, output, `"kept"`)
	requireNothingRevived(earlier)

	imported := newTeamSite(t, s3test.NewServer(t))
	imported.Run(0, "import "+live.Dir+"/export")
	require.Equal(t, "root\n", imported.Run(0, "user list"))
	require.Contains(t, imported.Run(0, "import "+live.Dir+"/export --tokens"), " 5 accounts, and 0 teams")
	require.Equal(t, "changer\ndisk\nkept\nlater\nroot\nslow\n", imported.Run(0, "user list"))

	require.NoError(t, older.Start())
	clitest.Await(t, "the comparison", func() bool { return pull(older, "leaver") == http.StatusUnauthorized })
	older.manage(http.StatusOK, "remove", `{"name": "disk"}`)
	older.ShutDown()
	advice := older.Run(cli.StatusProblems, "bucket sync")
	require.Contains(t, advice, `the removal of the account "leaver"`)
	require.Contains(t, advice, "user rm URL disk")
	older.Run(0, "bucket claim")

	recovered := newTeamSite(t, fake)
	recovered.Configure("bucket: {", "bucket: {restore: true, ")
	requireNothingRevived(recovered)
}

func TestLocalRemovalOfAnAccountInADamagedList(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	require.NoError(t, s.Start())
	s.accept(http.StatusOK, s.invite("bob"))
	records := s.Storage.Store()
	servertest.DamageList(t, records, db.RevocationsList)
	require.NoError(t, records.Append(t.Context(), db.RevocationsList, format.Add("another", records.Now())))

	require.Contains(t, s.Run(0, "user rm bob"), `removed the user "bob"`)
	require.Contains(t, s.Run(cli.StatusProblems, "user rm bob"), `there is no user "bob"`)
}

func TestLocalRemovalOfAUserOfAnIssuer(t *testing.T) {
	t.Parallel()
	s := clitest.NewAuditedSite(t, s3test.NewServer(t), []string{"root"}, `auth:
  htpasswd: {realm: test, path: USERS}
  oidc: [{name: company, issuer: "https://127.0.0.1:1", audience: registry, claims: {org: shop}}]
policy: {access: [{name: all, repositories: ["**"], pull: ["company:*"]}]}
`)
	s.Configure("htpasswd: ", "# htpasswd: ")
	require.NoError(t, s.Start())
	_, _, err := tokens.New(s.Storage.Store(), tokens.Options{}).Create(t.Context(), tokens.Token{For: policy.User{Name: "company:sam"}})
	require.NoError(t, err)

	require.Equal(t, "company:sam\n", s.Run(0, "user list"))
	require.Contains(t, s.Run(cli.StatusProblems, "user rm robot:ci"), "token revoke")
	require.Regexp(t, `company:sam still has access.* run "elliptics-registry user rm company:sam --config \S+"`, s.Run(cli.StatusProblems, "user rm company:Sam"))
	require.Contains(t, s.Run(0, "user rm company:sam"), "the issuer must refuse the user too")
	require.NotContains(t, s.Run(0, "token list"), "company:sam")
}

func TestNoSessionOfALeaverReturnsWithAnOlderDisk(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, issuer := s3test.NewServer(t), oidctest.Start(t, "")
	sections := fmt.Sprintf(`auth:
  htpasswd: {realm: test, path: USERS}
  oidc: [{name: company, issuer: %q, audience: registry, ca: %s, claims: {org: shop}}]
policy: {access: [{name: operators, repositories: ["**"], push: [root], admin: [root]}]}
`, issuer.URL, filetest.Temp(t, "ca.pem", issuer.PEM))
	live := teamSite{clitest.NewAuditedSite(t, fake, []string{"root"}, sections)}
	older := teamSite{clitest.NewAuditedSite(t, fake, []string{"root"}, sections)}
	live.Serve().Image("app", "1", "root", "the app", nil)
	idToken := issuer.Token(oidctest.Claims{"iss": issuer.URL, "aud": "registry", "org": "shop", "sub": "sam", "exp": time.Now().Add(time.Hour).Unix()})
	signIn := registrytest.New(t, live.Base).PostJSON(http.StatusOK, "/ui/login", fmt.Sprintf(`{"name": "sam", "password": %q}`, idToken))
	cookie, _, _ := strings.Cut(signIn.Header.Get("Set-Cookie"), ";")
	isSignedIn := func(s teamSite) bool {
		return registrytest.New(t, s.Base).Via(s.Client).With("Cookie", cookie).Status("GET", "/ui/access") == http.StatusOK
	}
	live.Run(0, "bucket sync")
	live.ShutDown()
	live.CopyDataTo(&older.Site)

	require.NoError(t, live.Start())
	require.True(t, isSignedIn(live))
	live.byURL(cli.StatusProblems, "user rm URL company:sam") // Nothing records the name, but it is locked out.
	require.False(t, isSignedIn(live))
	live.Run(0, "bucket sync")
	live.ShutDown()

	require.NoError(t, older.Start())
	clitest.Await(t, "the comparison", func() bool { return !isSignedIn(older) })
	older.ShutDown()
	older.Run(0, "bucket claim")
	require.NoError(t, older.Start())
	require.False(t, isSignedIn(older))
}

func TestInvitationsEndWithTheirAuthor(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newTeamSite(t, s3test.NewServer(t))
	s.Configure("admins: [root]", "admins: [root, omar]")
	s.Serve()
	s.accept(http.StatusOK, s.invite("omar"))
	inviteAsOmar := func(name string) string {
		response := s.login("omar", firstPassword).PostJSON(http.StatusCreated, "/ui/accounts/invite", `{"name": "`+name+`"}`)
		return registrytest.Decode[ops.Invitation](t, response.Content).URL
	}
	s.accept(http.StatusOK, inviteAsOmar("joined"))
	open, ofRoot, lastOfRoot := inviteAsOmar("newcomer"), s.invite("bob"), s.invite("carol")

	removal := string(s.manage(http.StatusOK, "remove", `{"name": "omar"}`))
	require.Contains(t, removal, "the invitation of newcomer has ended")
	successor := registrytest.Decode[ops.Invitation](t, s.manage(http.StatusCreated, "invite", `{"name": "omar", "adopt": true}`))
	s.accept(http.StatusOK, successor.URL) // The next holder of the name revives nothing.
	s.accept(http.StatusForbidden, open)
	s.accept(http.StatusOK, ofRoot)
	s.login("joined", firstPassword).Expect(http.StatusOK, "GET", "/v2/", nil)

	s.Write("users", clitest.UsersWith(t, clitest.WorldPassword, "successor"))
	s.accept(http.StatusForbidden, lastOfRoot)
}
