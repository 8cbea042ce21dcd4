//go:build full

package server_test

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// startLemonLDAP runs Debian's LemonLDAP::NG with its demonstration users, whose passwords are
// their names. dwho is in the group timelords, and rtyler in earthlings. It returns the issuer.
func startLemonLDAP(t *testing.T, registry string) (issuer string) {
	const portal = "/usr/share/lemonldap-ng/portal/"
	dir, address := t.TempDir(), porttest.Address(t)
	issuer = "http://" + address
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	require.NoError(t, err)
	inJSON := func(kind string, der []byte) string {
		return strings.ReplaceAll(string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})), "\n", `\n`)
	}
	filetest.Write(t, filepath.Join(dir, "lmConf-1.json"), strings.NewReplacer(
		"ISSUER", issuer, "REGISTRY", registry, "DIR", dir,
		"PRIVATE", inJSON("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key)), "PUBLIC", inJSON("PUBLIC KEY", public),
	).Replace(filetest.Read(t, "testdata/lemonldap.json")))
	const ini = "[all]\nlogLevel=error\nlogger=Lemonldap::NG::Common::Logger::Std\n[configuration]\ntype=File\ndirName=%s\n" +
		"[portal]\ntemplateDir=%stemplates\nstaticPrefix=/static\nlanguages=en\n"

	host, port, _ := net.SplitHostPort(address)
	server := exec.CommandContext(t.Context(), "plackup", "-E", "deployment", "--host", host, "--port", port, portal+"htdocs/index.psgi")
	server.Env = append(os.Environ(), "LLNG_DEFAULTCONFFILE="+filetest.Temp(t, "lemonldap-ng.ini", fmt.Sprintf(ini, dir, portal)))
	server.Stderr = t.Output()
	require.NoError(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // The end of the test's context kills it.
	require.Eventually(t, func() bool {
		return registrytest.New(t, issuer).Status("GET", "/.well-known/openid-configuration") == http.StatusOK
	}, time.Minute, 200*time.Millisecond)
	return issuer
}

// signInAt returns a browser with a session at LemonLDAP::NG.
func (r *running) signInAt(issuer, user string) browser {
	login := url.Values{"user": {user}, "password": {user}}
	signedIn := registrytest.New(r.t, issuer).With("Accept", "application/json").
		Expect(http.StatusOK, "POST", "/", []byte(login.Encode()), "Content-Type", "application/x-www-form-urlencoded")
	session := signedIn.Cookies()[0]
	session.Domain = "" // The provider writes a dot before the IP address.
	jar, err := cookiejar.New(nil)
	require.NoError(r.t, err)
	jar.SetCookies(signedIn.Request.URL, []*http.Cookie{session})
	// The provider serves one connection at a time.
	client := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	return browser{registrytest.New(r.t, r.url).Via(client).With("Accept", "text/html")}
}

func TestSingleSignOnWithLemonLDAP(t *testing.T) {
	if os.Getenv("ELLIPTICS_TEST_LEMONLDAP") == "" {
		t.Skip(`run ".ci/run single-sign-on"`)
	}
	address := porttest.Address(t)
	issuer := startLemonLDAP(t, "http://"+address)
	r := run(t, configFile{http: "addr: " + address + "\nhost: http://" + address, elliptics: oneGroup(t), more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc: [{name: company, issuer: '%s', audience: registry, clientsecret: s3cr3t, signin: true, user: preferred_username, groups: groups}]
policy:
  teams: {prefix: teams}
  access:
    - {name: everyone with a login, repositories: ["shared/**"], push: [users]}
    - {name: staff, repositories: ["staff/**"], push: ["group:company:timelords"]}
    - {name: administrators, admin: [alice]}
`, passwords(t, "alice"), issuer)}.load(t))
	pushes := func(token, repository string) bool {
		return anonymous(t).Status("POST", r.url+"/v2/"+repository+"/blobs/uploads/", loginWith(token)...) == http.StatusAccepted
	}
	signIn := func(user string) (browser, string) {
		b := r.signInAt(issuer, user)
		page := b.open("/login/with/company").Text()
		require.Regexp(t, tokenSecret, page)
		b.open("/login/with/company?pages")
		return b, tokenSecret.FindString(page)
	}
	alice := r.newBrowser(http.Client{})
	alice.signIn("alice", secrettest.Password("alice"))
	alice.submit(http.StatusOK, "/ui/teams/create", url.Values{"team": {"shop"}, "lead": {"group:company:timelords"}})

	_, ofOutsider := signIn("rtyler")
	lead, ofLead := signIn("dwho")
	for repository, leadPushes := range map[string]bool{"shared/app": false, "staff/app": true, "teams/shop/app": true} {
		require.False(t, pushes(ofOutsider, repository), repository)
		require.Equal(t, leadPushes, pushes(ofLead, repository), repository)
	}

	lead.submit(http.StatusOK, "/ui/teams/add", url.Values{"team": {"shop"}, "robot": {"ci"}, "role": {"developer"}})
	forRobot := url.Values{"for": {"robot:ci@shop"}}
	ofRobot := tokenSecret.FindString(lead.submit(http.StatusOK, "/ui/tokens/create", forRobot))
	require.True(t, pushes(ofRobot, "teams/shop/app"))

	alice.submit(http.StatusOK, "/ui/accounts/remove", url.Values{"name": {"company:dwho"}})
	require.False(t, pushes(ofLead, "teams/shop/app"))
	require.False(t, pushes(ofRobot, "teams/shop/app"))
	lead.submit(http.StatusForbidden, "/ui/tokens/create", forRobot)
}
