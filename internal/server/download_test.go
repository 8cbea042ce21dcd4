package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// statusOfPull pulls an image, or the first platform of an index, as a container runtime does.
func statusOfPull(c registrytest.Client, repository, reference string, m registrytest.Manifest) int {
	paths := []string{"manifests/" + reference}
	if len(m.Children) > 0 {
		m = m.Children[0]
		paths = append(paths, "manifests/"+string(m.Digest))
	}
	for _, blob := range m.Blobs {
		paths = append(paths, "blobs/"+string(blob.Digest))
	}
	for _, path := range paths {
		if status := c.Status("GET", "/v2/"+repository+"/"+path); status != http.StatusOK {
			return status
		}
	}
	return http.StatusOK
}

const downloadRules = `
auth:
  htpasswd: {realm: test, path: %s}
  accounts: {groups: [readers]}
  oidc: [{name: company, issuer: '%s', audience: registry, ca: %s, signin: true, groups: groups}]
signatures: [{name: release, file: %s}]
policy:
  groups: {readers: [bob]}
  teams: {prefix: teams}
  access:
    - {name: public, repositories: ["public/**"], pull: [anonymous]}
    - {name: all, repositories: ["**"], push: [alice], scan: [scanner], pull: [signer, "robot:ci", "group:readers", "group:company:staff"]}
    - {name: operators, admin: [root]}
  pull:
    - {name: signed, repositories: [shop/app, public/signed], signers: [release], mode: enforce, exempt: [signer, "group:company:release"], approvers: [alice]}
    - {name: reported, repositories: [reported], signers: [release], mode: report}
    - {name: scanned, repositories: [scanned], severity: critical, grace: 0s, mode: enforce}
`

// A download gets the verdict of a pull with the same login, for each kind of login and pull rule.
func TestDownloadAgreesWithPull(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	issuer, signer, address := oidctest.Start(t, ""), signaturetest.NewSigner(t), porttest.Address(t)
	users := passwords(t, "root", "alice", "bob", "eve", "signer", "scanner")
	r := configFile{
		http: "addr: " + address + "\nhost: http://" + address,
		more: fmt.Sprintf(downloadRules, users, issuer.URL, filetest.Temp(t, "ca.pem", issuer.PEM), signer.KeyFile),
	}.start(t)
	r.changeTeam(http.StatusOK, "root", "create", `{"team": "shop"}`)
	r.changeTeam(http.StatusOK, "root", "add", `{"team": "shop", "member": "robot:ci@shop", "role": "reader"}`)

	alice := clientAs(t, r.url, "alice")
	pushed := map[string]registrytest.Manifest{"shop/absent:1": {}}
	push := func(name string, m registrytest.Manifest) registrytest.Manifest {
		repository, tag, _ := strings.Cut(name, ":")
		pushed[name] = alice.Push(repository, m, tag)
		pushed[repository+"@"+string(m.Digest)] = m
		return m
	}
	image := func(name string) registrytest.Manifest { return push(name, registrytest.Image(name)) }
	index := func(name string) registrytest.Manifest {
		return push(name, registrytest.Index(registrytest.Image(name), registrytest.ImageFor("arm64", registrytest.Layer(name))))
	}
	storeScan := func(m registrytest.Manifest, findings ...scan.Finding) {
		_, err := scans.New(servertest.Images(t, r.Storage())).Put(t.Context(), "scanned", m.Digest, &scan.Report{Scanner: "test 1", Findings: findings})
		require.NoError(t, err)
	}
	for _, name := range []string{"private:1", "public/app:1", "public/signed:no", "teams/shop/app:1", "reported:1", "shop/app:unsigned"} {
		image(name)
	}
	signImage(t, r.url, signer, image("shop/app:signed").Descriptor)
	signImage(t, r.url, signer, index("shop/app:signed-index").Descriptor)
	signImage(t, r.url, signer, index("shop/app:signed-platform").Children[0].Descriptor)
	alice.PostJSON(http.StatusOK, "/ui/exceptions/add",
		fmt.Sprintf(`{"rule": "signed", "repository": "shop/app", "target": %q, "reason": "urgent", "expires": "1d"}`, image("shop/app:excepted").Digest))
	critical := scan.Finding{ID: "CVE-2026-1000", Severity: scan.Critical, Package: "lodash", Version: "1", Fix: "2"}
	storeScan(image("scanned:clean"))
	storeScan(image("scanned:critical"), critical)
	mixed := index("scanned:other-platform")
	storeScan(mixed.Children[0])
	storeScan(mixed.Children[1], critical)
	image("scanned:waiting")

	// A browser's session is not valid for pulls, so those use the same person's password or token.
	type login struct{ pulls, downloads registrytest.Client }
	both := func(c registrytest.Client) login { return login{c, c} }
	visitor := registrytest.New(t, r.url)
	token := func(body string) string { return r.changeToken(http.StatusCreated, "root", "create", body).Secret }
	idToken := func(groups ...string) registrytest.Client {
		return visitor.As("token", issuer.Token(oidctest.Claims{"iss": issuer.URL, "aud": "registry", "sub": "ann", "groups": groups, "exp": time.Now().Add(time.Hour).Unix()}))
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.CAs}}
	defer transport.CloseIdleConnections()
	singleSignOn := func(user string, groups ...string) (session, personalToken login) {
		issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": user, "groups": groups} }
		b := r.newBrowser(http.Client{Transport: transport})
		b.open("/login/with/company?pages")
		secret := regexp.MustCompile(`ellreg_\w+`).FindString(b.open("/login/with/company").Text())
		require.NotEmpty(t, secret)
		return login{visitor.As("token", secret), b.Client}, both(visitor.As("token", secret))
	}
	session := func(user, password string) login {
		b := r.newBrowser(http.Client{})
		b.signIn(user, password)
		return login{visitor.As(user, password), b.Client}
	}
	invitation := registrytest.Decode[ops.Invitation](t, as(t, "root").PostJSON(http.StatusCreated, r.url+"/ui/accounts/invite", `{"name": "carol", "groups": ["readers"]}`).Content)
	_, code, _ := strings.Cut(invitation.URL, "#")
	visitor.PostJSON(http.StatusOK, "/ui/invitation", fmt.Sprintf(`{"code": %q, "password": %q}`, code, secrettest.Password("carol")))
	revoked := r.changeToken(http.StatusCreated, "root", "create", `{"robot": "ci"}`)
	r.changeToken(http.StatusOK, "root", "revoke", fmt.Sprintf(`{"id": %q}`, revoked.ID))
	limited := token(`{"robot": "ci", "repositories": ["private"]}`)
	logins := map[string]login{
		"anonymous":             {visitor.With("Authorization", "Bearer "+tokenFor(t, r.url, "", "repository:public/signed:pull&scope=repository:public/app:pull")), visitor},
		"wrong password":        both(visitor.As("mallory", "wrong").With("Accept", "text/html, */*")),
		"session":               session("bob", secrettest.Password("bob")),
		"session of a pusher":   session("alice", secrettest.Password("alice")),
		"session of a token":    session("token", limited),
		"robot":                 both(visitor.With("Authorization", "Bearer "+token(`{"robot": "ci"}`))),
		"limited token":         both(visitor.As("token", limited)),
		"revoked token":         both(visitor.As("token", revoked.Secret)),
		"team's robot":          both(visitor.As("token", token(`{"for": "robot:ci@shop"}`))),
		"personal token":        both(visitor.As("token", r.changeToken(http.StatusCreated, "bob", "create", `{}`).Secret)),
		"CI job":                both(idToken("staff")),
		"CI job without rights": both(idToken("guests")),
	}
	for _, user := range []string{"root", "alice", "bob", "carol", "eve", "signer", "scanner"} {
		logins[user] = both(clientAs(t, r.url, user))
	}
	logins["single sign-on"], logins["its token"] = singleSignOn("sam", "staff")
	logins["exempt single sign-on"], logins["its exempt token"] = singleSignOn("rita", "staff", "release")
	logins["single sign-on without rights"], _ = singleSignOn("gus", "guests")

	verdicts := make(map[int]int)
	for who, l := range logins {
		for name, m := range pushed {
			at := strings.IndexAny(name, ":@")
			want := statusOfPull(l.pulls, name[:at], name[at+1:], m)
			verdicts[want]++
			switch isHidden := l.pulls.Status("GET", "/v2/"+name[:at]+"/tags/list") == http.StatusForbidden; {
			case isHidden:
				want = http.StatusNotFound
			case want == http.StatusTooManyRequests: // The wrong password has been sent too often.
				want = http.StatusUnauthorized
			}
			assert.Equal(t, want, l.downloads.Status("GET", "/ui/download/"+name), "%s, %s", who, name)
		}
	}
	for _, status := range []int{http.StatusOK, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusServiceUnavailable} {
		require.NotZero(t, verdicts[status], "no pull got the status %d", status)
	}
	t.Log(verdicts)

	// A pusher may check for an image, and read it back, but gets no download that way.
	unsigned := pushed["shop/app:unsigned"]
	alice = alice.With("Accept", unsigned.MediaType)
	for _, method := range []string{"HEAD", "GET"} {
		alice.Expect(http.StatusOK, method, "/v2/shop/app/manifests/"+string(unsigned.Digest), nil)
		alice.Expect(http.StatusForbidden, method, "/ui/download/shop/app@"+string(unsigned.Digest), nil)
	}
}

// The pages cannot check the tokens of a token server, and must not bypass that server either.
func TestDownloadWithATokenServer(t *testing.T) {
	t.Parallel()
	_, cert, _ := newCertificate(t, t.TempDir(), "issuer")
	r := configFile{more: "# auth"}.start(t)
	clientAs(t, r.url, "").Push("app", registrytest.Image("one"), "1")
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/ui/download/app:1", nil)
	r.restartWith("# auth", fmt.Sprintf(`auth: {token: {realm: "http://127.0.0.1:1/token", service: s, issuer: i, rootcertbundle: %q}}`, cert))
	anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/v2/app/manifests/1", nil)
	anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/ui/download/app:1", nil)
}

func TestDownloadCountsAsOnePull(t *testing.T) {
	t.Parallel()
	r := configFile{http: "prefix: /registry/", more: loginsOf(t, "alice", "bob")}.start(t)
	clientAs(t, r.url+"/registry", "alice").Push("app", registrytest.Build("1", registrytest.Image("one")), "1")
	bob := clientAs(t, r.url+"/registry", "bob")
	require.Contains(t, bob.Do("GET", "/ui/image/app:1", nil, "Accept", "text/html").Text(), r.url+"/registry/ui/download/app:1")
	head := bob.Expect(http.StatusOK, "HEAD", "/ui/download/app:1", nil)
	require.Len(t, bob.Expect(http.StatusOK, "GET", "/ui/download/app:1", nil).Content, int(head.ContentLength))
	var page web.RepositoryPage
	bob.GetJSON("/ui/repository/app", &page)
	require.Equal(t, 1, page.Chart().Total)
}

// A download that outlasts the stall timeout finishes while its client reads. A stalled client and
// a layer that disappears break the connection.
func TestDownloadUnderWay(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const stallTimeout = 2 * time.Second
	r := configFile{metrics: true, elliptics: fmt.Sprintf("embedded: %s\nstalltimeout: %s", t.TempDir(), stallTimeout)}.start(t)
	c, last := clientAs(t, r.url, ""), registrytest.Layer("last")
	c.Push("app", registrytest.ImageFor("amd64", registrytest.Layer(random(24<<20)), last), "1")
	begin := func() *http.Response {
		transport := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return conn, conn.(*net.TCPConn).SetReadBuffer(256 << 10) // The kernel must not take the whole file.
		}}
		t.Cleanup(transport.CloseIdleConnections)
		response, err := (&http.Client{Transport: transport}).Get(r.url + "/ui/download/app:1")
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, response.StatusCode)
		return response
	}

	slow := begin()
	defer slow.Body.Close()
	for left := slow.ContentLength; left > 0; time.Sleep(stallTimeout / 40) {
		n, err := io.CopyN(io.Discard, slow.Body, min(left, 256<<10))
		require.NoError(t, err)
		left -= n
	}

	stalled := begin()
	defer stalled.Body.Close()
	r.awaitMetric(`http_responses_aborted_total{route="page"} 1`)
	_, err := io.Copy(io.Discard, stalled.Body)
	require.Error(t, err)

	broken := begin()
	defer broken.Body.Close()
	store := servertest.Images(t, r.Storage())
	m, err := store.Tagged(t.Context(), "app", "1")
	require.NoError(t, err)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), store, "app", m.Digest, ""))
	require.NoError(t, store.DeleteBlob(t.Context(), "app", last.Digest))
	_, err = io.Copy(io.Discard, broken.Body)
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
}
