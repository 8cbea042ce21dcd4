package server_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// company is a registry with single sign-on and without accounts. The administrator alice has a
// password, and company:sam leads the team shop, which has a robot.
type company struct {
	*running
	storage    *ellipticstest.Cluster
	issuer     *oidctest.Issuer
	audit      string
	alice, sam browser
	// samsToken is the password that sam got for docker login.
	samsToken string
}

var tokenSecret = regexp.MustCompile(`ellreg_[A-Z2-7]{33}`)

func newCompany(t *testing.T) company {
	issuer := oidctest.Start(t, "")
	issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "sam"} }
	storage := ellipticstest.Start(t, 1)
	address := porttest.Address(t)
	settings := configFile{http: "addr: " + address + "\nhost: http://" + address, elliptics: onCluster(storage), audit: true, more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc: [{name: company, issuer: '%s', audience: registry, ca: %s, signin: true}]
policy:
  teams: {prefix: teams}
  access: [{name: administrators, admin: [alice]}]
`, passwords(t, "alice"), issuer.URL, filetest.Temp(t, "ca.pem", issuer.PEM))}.load(t)
	c := company{running: run(t, settings), storage: storage, issuer: issuer, audit: settings.Config.Log.Audit}

	c.alice = c.newBrowser(http.Client{})
	c.alice.signIn("alice", secrettest.Password("alice"))
	c.alice.submit(http.StatusOK, "/ui/teams/create", url.Values{"team": {"shop"}, "lead": {"company:sam"}})

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.CAs}}
	t.Cleanup(transport.CloseIdleConnections)
	c.sam = c.newBrowser(http.Client{Transport: transport})
	c.samsToken = tokenSecret.FindString(c.sam.open("/login/with/company").Text())
	c.sam.submit(http.StatusOK, "/ui/teams/add", url.Values{"team": {"shop"}, "robot": {"ci"}, "role": {"developer"}})
	return c
}

func TestAnAdministratorRemovesAUserOfAnIssuer(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	forRobot := url.Values{"for": {"robot:ci@shop"}}
	robotsToken := tokenSecret.FindString(c.sam.submit(http.StatusOK, "/ui/tokens/create", forRobot))
	anonymous(t).Expect(http.StatusOK, "GET", c.url+"/v2/", nil, loginWith(robotsToken)...)
	anonymous(t).Expect(http.StatusOK, "GET", c.url+"/v2/", nil, loginWith(c.samsToken)...)
	people := func() string { return as(t, "alice").Expect(http.StatusOK, "GET", c.url+"/ui/people", nil).Text() }
	require.Regexp(t, `"issuer_users": \[\s*\{\s*"name": "company:sam"`, people())
	require.Contains(t, c.alice.open("/ui/people").Text(), "Remove company:sam?")
	for _, path := range []string{"/ui/people", "/ui/team/shop/members"} {
		require.Regexp(t, `(?s)has created these tokens of robots.*ci@.*shop, (never|last) used.*name="keep_tokens"`, c.alice.open(path).Text())
	}

	remove := func(b browser, status int, name string) string {
		return b.submit(status, "/ui/accounts/remove", url.Values{"name": {name}})
	}
	remove(c.sam, http.StatusForbidden, "company:sam")
	for _, name := range []string{"robot:ci@shop", "group:company:leads", "company:", "company:a\nb", "alice:s3cr3t"} {
		require.NotContains(t, remove(c.alice, http.StatusBadRequest, name), "s3cr3t")
	}
	require.Contains(t, remove(c.alice, http.StatusNotFound, "company:samuel"), "for the spelling")
	withoutIssuer := url.Values{"name": {"sam"}, "of_issuer": {"true"}}
	require.Contains(t, c.alice.submit(http.StatusBadRequest, "/ui/accounts/remove", withoutIssuer), "as in company:sam")

	failure := c.storage.Fail(0, wire.CmdWrite, -1, node.Fault{Status: wire.ErrIO})
	require.Contains(t, remove(c.alice, http.StatusServiceUnavailable, "company:sam"), "repeat the removal")
	failure.Stop()

	page := remove(c.alice, http.StatusOK, "company:sam")
	require.NotContains(t, page, "check its spelling")
	require.Contains(t, page, "the issuer must refuse the user too")
	require.Contains(t, page, "revoked 1 token of robot:ci@shop, which company:sam has created")
	anonymous(t).Expect(http.StatusUnauthorized, "GET", c.url+"/v2/", nil, loginWith(robotsToken)...)
	require.Contains(t, c.sam.submit(http.StatusForbidden, "/ui/tokens/create", forRobot), "Sign in to create")
	anonymous(t).Expect(http.StatusUnauthorized, "GET", c.url+"/v2/", nil, loginWith(c.samsToken)...)
	require.NotContains(t, people(), "company:sam", "neither a token nor a membership is left")
	requireSoon(t, func() bool {
		return regexp.MustCompile(`"user rm","user":"alice".*"for":"company:sam"`).MatchString(filetest.Read(t, c.audit))
	}, "the removal is audited")
	require.Regexp(t, `alice</span> removed <a [^>]*>company:<wbr>sam</a> from the team`, c.alice.open("/ui/team/shop/activity").Text())
}

func TestANameInAnotherCaseGetsAWarning(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	post := func(path, format, name string) string {
		return as(t, "alice").PostJSON(http.StatusOK, c.url+path, fmt.Sprintf(format, name)).Text()
	}
	add := func(name string) string {
		return post("/ui/teams/add", `{"team": "bank", "member": %q, "role": "reader"}`, name)
	}
	remove := func(name string) string { return post("/ui/accounts/remove", `{"name": %q}`, name) }
	const noRole, stillIn = "company:sam does not get this role", "company:sam still has access"

	require.Contains(t, post("/ui/teams/create", `{"team": "bank", "lead": %q}`, "company:SAM"), noRole)
	require.Contains(t, add("company:Sam"), noRole)
	require.Contains(t, c.alice.submit(http.StatusOK, "/ui/teams/add", url.Values{"team": {"bank"}, "member": {"company:sAm"}, "role": {"reader"}}), noRole)
	require.NotContains(t, add("company:sam"), "does not get")
	require.NotContains(t, add("company:smam"), "does not get")

	require.Contains(t, remove("company:smam"), "check its spelling", "a membership proves nothing")
	require.Regexp(t, stillIn+".*user rm 'company:sam'", remove("company:Sam"))
	require.Contains(t, c.alice.submit(http.StatusOK, "/ui/accounts/remove", url.Values{"name": {"company:SAM"}}), stillIn)
	anonymous(t).Expect(http.StatusOK, "GET", c.url+"/v2/", nil, loginWith(c.samsToken)...)

	again := func() string {
		return as(t, "alice").PostJSON(http.StatusNotFound, c.url+"/ui/accounts/remove", `{"name": "company:Sam"}`).Text()
	}
	require.Contains(t, again(), stillIn)
	require.NotContains(t, remove("company:sam"), "still has access")
	require.NotContains(t, again(), "still has access")
}

func TestOnAFullDiskPeopleSignInAndLearnTheCause(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.sam.submit(http.StatusOK, "/ui/logout", nil)
	c.storage.FailIf(0, -1, node.Fault{Status: wire.ErrNoSpace}, func(h wire.Header) bool {
		return h.Command == wire.CmdWrite && h.Flags&wire.FlagUseReserve == 0
	})
	require.Contains(t, c.sam.open("/login/with/company?pages").Text(), "Sign out")

	job := c.issuer.Token(oidctest.Claims{"iss": c.issuer.URL, "aud": "registry", "sub": "job", "exp": time.Now().Add(time.Hour).Unix()})
	for what, text := range map[string]string{
		"a personal token": c.sam.open("/login/with/company").Text(),
		"an exchange":      anonymous(t).Expect(http.StatusServiceUnavailable, "POST", c.url+"/login/exchange", []byte(job)).Text(),
		"a form":           c.sam.submit(http.StatusServiceUnavailable, "/ui/tokens/create", url.Values{"for": {"robot:ci@shop"}}),
		"the API":          as(t, "alice").PostJSON(http.StatusServiceUnavailable, c.url+"/ui/teams/create", `{"team": "bank"}`).Text(),
	} {
		require.Contains(t, text, "The disk is full", what)
	}
	c.alice.submit(http.StatusOK, "/ui/accounts/remove", url.Values{"name": {"company:sam"}})
}

func TestSingleSignOnHasNoDeadEnd(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	for _, path := range []string{"/ui/", "/ui/access", "/ui/team/shop"} {
		require.Contains(t, c.sam.open(path).Text(), `href="/login"`, path)
		require.NotContains(t, c.alice.open(path).Text(), `href="/login"`, path)
	}
	require.Contains(t, c.sam.submit(http.StatusBadRequest, "/ui/tokens/create", nil), c.url+"/login")

	form := url.Values{"for": {"robot:ci@shop"}, "name": {"nightly"}, "repositories": {"teams/shop/app"}, "actions": {"pull"}, "days": {"7"}}
	for field := range form {
		require.Contains(t, c.sam.open("/ui/team/shop/robots").Text(), `name="`+field+`"`)
	}
	page := c.sam.submit(http.StatusOK, "/ui/tokens/create", form)
	secret := tokenSecret.FindString(page)
	require.Contains(t, page, "Team shop")
	require.Contains(t, page, "echo "+secret+" | docker login -u token --password-stdin 127.0.0.1:")
	anonymous(t).Expect(http.StatusNotFound, "GET", c.url+"/v2/teams/shop/app/tags/list", nil, loginWith(secret)...)
	anonymous(t).Expect(http.StatusForbidden, "POST", c.url+"/v2/teams/shop/app/blobs/uploads/", nil, loginWith(secret)...)

	withToken := anonymous(t).As("token", c.samsToken)
	for _, refused := range []struct{ operation, body, page string }{
		{"tokens/create", `{"for": "robot:ci@shop"}`, "team/shop/robots"},
		{"tokens/rotate", `{"id": "any"}`, "access"},
		{"tokens/revoke", `{"id": "any"}`, "access"},
		{"teams/add", `{"team": "shop", "member": "alice", "role": "reader"}`, "team/shop"},
		{"teams/create", `{"team": "bank"}`, "teams"},
		{"accounts/remove", `{"name": "company:ann"}`, "people"},
	} {
		message := withToken.PostJSON(http.StatusForbidden, c.url+"/ui/"+refused.operation, refused.body).Text()
		require.Contains(t, message, "In a browser, use the page "+c.url+"/ui/"+refused.page+`"`)
	}
	require.Contains(t, withToken.Expect(http.StatusOK, "GET", c.url+"/ui/teams", nil).Text(), "a token cannot list them")
}
