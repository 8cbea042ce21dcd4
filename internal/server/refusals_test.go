package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// endByTime lets the failures of a registry end at once, as if their quiet period had passed.
func (r *running) endByTime() { server.WithFailureLimits(failure.Limits{})(r.Server) }

// localStatus returns the status as commands on the machine with the data directory dir see it.
func localStatus(t *testing.T, url, dir string) problemtest.Registry {
	t.Helper()
	key, err := server.ReadStatusKey(dir)
	require.NoError(t, err)
	return problemtest.Registry{URL: url, Path: observe.LocalStatusPath, User: "status", Password: key}
}

func TestRefusalOfWhatWorkedIsAProblem(t *testing.T) {
	t.Parallel()
	users := passwords(t, "alice", "bob")
	rules := fmt.Sprintf(monitoredRules, users) + `    - {name: public, repositories: ["**"], pull: [anonymous]}`
	r := configFile{http: fixedPort(t), more: rules}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	send := func(user, method, path string, want int) {
		t.Helper()
		as(t, user).Expect(want, method, r.url+"/v2/private-name/"+path, nil)
	}
	rehearse := func(cause string, remedy func()) {
		t.Helper()
		status.Rehearse(t, "requests-refused", func(p problem.Problem) {
			require.Contains(t, p.Cause, cause)
			require.NotContains(t, p.Cause, "private-name")
			remedy()
		})
	}
	pushImage(t, r.url, "alice", "private-name", "1")
	send("alice", "POST", "blobs/uploads/", http.StatusAccepted)
	send("", "GET", "manifests/1", http.StatusOK)

	// Strangers, wrong passwords, and rights that never existed do not count.
	r.reloadWith("pull: [anonymous]", "pull: [bob]")
	send("", "GET", "manifests/1", http.StatusUnauthorized)
	send("bob", "POST", "blobs/uploads/", http.StatusForbidden)
	send("alice", "GET", "manifests/2", http.StatusNotFound)
	anonymous(t).As("alice", "a guess").Expect(http.StatusUnauthorized, "GET", r.url+"/v2/token", nil)
	status.RequireHealthy(t)

	r.reloadWith("push: [alice]", "push: [alcie]")
	send("alice", "POST", "blobs/uploads/", http.StatusForbidden)
	rehearse("by alice (status 403)", func() {
		r.reloadWith("push: [alcie]", "push: [alice]")
		send("alice", "POST", "blobs/uploads/", http.StatusAccepted)
	})

	require.NoError(t, os.Rename(passwords(t, "bob"), users))
	send("alice", "GET", "manifests/1", http.StatusUnauthorized)
	rehearse("no longer in the password file: alice", func() {
		require.NoError(t, os.Rename(passwords(t, "alice", "bob"), users))
		send("alice", "GET", "manifests/1", http.StatusOK)
	})

	const readOnly = "readonly: {enabled: true}, uploadpurging:"
	r.restartWith("uploadpurging:", readOnly)
	send("alice", "POST", "blobs/uploads/", http.StatusMethodNotAllowed)
	rehearse("by alice (status 405)", func() { r.restartWith(readOnly, "uploadpurging:") })

	const namespace = "namespace: other\n    embedded:"
	r.restartWith("embedded:", namespace)
	original := status
	status = r.statusForRobot(t)
	pushImage(t, r.url, "alice", "private-name", "2")
	send("alice", "GET", "manifests/1", http.StatusNotFound)
	require.Contains(t, status.Await(t, "requests-refused").Cause, "status 404")
	r.restartWith(namespace, "embedded:")
	send("alice", "GET", "manifests/1", http.StatusOK)
	original.RequireHealthy(t)
}

func TestWrongNamespaceOnGroupsIsAProblem(t *testing.T) {
	t.Parallel()
	r := configFile{http: fixedPort(t), elliptics: oneGroup(t) + "namespace: right"}.start(t, afterFailures(1))
	restart := func(old, replacement string) {
		r.restartWith(old, replacement)
		anonymous(t).Do("GET", r.url+"/v2/app/manifests/1", nil)
		anonymous(t).Do("GET", r.url+"/v2/app/manifests/typo", nil)
	}
	pushImage(t, r.url, "", "app", "1")
	restart("namespace: right", "namespace: wrong")
	r.status().Rehearse(t, "storage-empty", func(problem.Problem) { restart("namespace: wrong", "namespace: right") })
}

func TestUploadOfAnotherRegistryIsAFailure(t *testing.T) {
	t.Parallel()
	groups := oneGroup(t)
	first := configFile{http: "secret: the-secret-of-the-first-registry", elliptics: groups}.start(t)
	second := configFile{elliptics: groups}.start(t, afterFailures(1))
	resp := anonymous(t).Do("POST", first.url+"/v2/app/blobs/uploads/", nil)
	anonymous(t).Expect(http.StatusNotFound, "PATCH", strings.Replace(resp.Header.Get("Location"), first.url, second.url, 1), []byte("data"))
	require.Contains(t, second.status().Await(t, "requests-failing").Cause, "another http.secret")
}

func TestIssuerWhoseTokensAreAllRefusedIsAProblem(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
	ca, keys := filetest.Temp(t, "ca.pem", issuer.PEM), filepath.Join(t.TempDir(), "jwks")
	outdated, _, _ := newCertificate(t, t.TempDir(), "outdated")
	writeKeySet(t, keys, outdated)
	jwks := fmt.Sprintf("jwks: %q, ", keys)
	more := fmt.Sprintf("auth: {oidc: [{name: ci, issuer: %q, %saudience: registry, ca: %q, claims: {owner: acme}}]}\n", issuer.URL, jwks, ca) + monitorRule
	r := configFile{http: fixedPort(t), more: more}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	job := oidctest.Claims{"iss": issuer.URL, "aud": "registry", "sub": "job", "owner": "acme", "exp": time.Now().Add(time.Hour).Unix()}
	logIn := func(token string, want int) {
		t.Helper()
		anonymous(t).Expect(want, "GET", r.url+"/v2/token", nil, loginWith(token)...)
	}
	logIn(issuer.Token(job), http.StatusUnauthorized)
	status.Rehearse(t, "auth-issuer-tokens-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, "jwks")
		r.restartWith(jwks, "")
	})

	// Forged and expired tokens do not count, and neither do those of strangers.
	logIn(oidctest.Sign(t, outdated, forgedText, "ES256", job), http.StatusUnauthorized)
	logIn(issuer.Token(job.With(oidctest.Claims{"exp": 1})), http.StatusUnauthorized)
	renamed := job.With(oidctest.Claims{"owner": "other"})
	logIn(issuer.Token(renamed), http.StatusUnauthorized)
	status.RequireHealthy(t)
	awaitNotice(t, status, "auth-issuer-tokens-refused", "lack the required claims")

	logIn(issuer.Token(job.With(oidctest.Claims{"aud": "other"})), http.StatusUnauthorized)
	status.Rehearse(t, "auth-issuer-tokens-refused", func(problem.Problem) { logIn(issuer.Token(job), http.StatusOK) })

	logIn(issuer.Token(renamed), http.StatusUnauthorized)
	status.Rehearse(t, "requests-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, "ci:job")
		logIn(issuer.Token(job), http.StatusOK)
	})
}

func TestExpiredTokenCAIsAProblem(t *testing.T) {
	t.Parallel()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	writeAuthority(t, ca, issueChanged(t, nil, "ca.test", expire))
	realm := newFlakyServer(t, respondWith(http.StatusUnauthorized))
	more := fmt.Sprintf("auth: {token: {realm: %q, service: s, issuer: i, rootcertbundle: %q}}\n", realm.url, ca) + monitorRule
	r := configFile{more: more}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	status.RequireHealthy(t) // Tokens without a certificate chain would still work.
	anonymous(t).Do("GET", r.url+"/v2/", nil, "Authorization", "Bearer a.refused.token")
	require.Contains(t, status.Await(t, "certificate-invalid").Cause, "auth.token.rootcertbundle")
}

func TestLostEventsAreAProblem(t *testing.T) {
	t.Parallel()
	receiver := newFlakyServer(t, respondWith(http.StatusBadRequest))
	more := fmt.Sprintf("notifications: {endpoints: [{name: deploy, url: %q}]}", receiver.url)
	r := configFile{more: more}.start(t, afterFailures(1))
	pushImage(t, r.url, "", "private-name", "1")
	cause := r.status().Await(t, "errors-logged").Cause
	require.Contains(t, cause, "dropped an event")
	require.NotContains(t, cause, "private-name")
}

// pushLayer pushes an image with a new blob, and returns the digest of that blob.
func pushLayer(t *testing.T, url, user, repository, tag string) string {
	t.Helper()
	blob := registrytest.Config(fmt.Sprintf(`{"tag": %q}`, tag))
	clientAs(t, url, user).Push(repository, registrytest.NewManifest(blob), tag)
	return blob.Digest.String()
}

// withoutBlobs serves a registry whose blob store responds with the given status.
func withoutBlobs(t *testing.T, r *running, status int) http.HandlerFunc {
	registry := forwardTo(t, r.url)
	return func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			w.WriteHeader(status)
		} else {
			registry.ServeHTTP(w, r)
		}
	}
}

func TestBrokenBlobStoreOfAnUpstreamIsAProblem(t *testing.T) {
	t.Parallel()
	source := configFile{}.start(t)
	layer := pushLayer(t, source.url, "", "private-name", "1")
	for _, refusal := range []int{http.StatusForbidden, http.StatusNotFound} {
		upstream := newFlakyServer(t, withoutBlobs(t, source, refusal))
		more := fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q}]}", upstream.url)
		r := configFile{more: more}.start(t, afterFailures(1))
		get := func(path string, want int) {
			anonymous(t).Expect(want, "GET", r.url+"/v2/hub.test/private-name/"+path, nil)
		}
		get("blobs/"+digestOf([]byte("garbage")), refusal)
		r.status().RequireHealthy(t)
		get("manifests/1", http.StatusOK)
		get("blobs/"+layer, refusal)
		r.status().Rehearse(t, "errors-logged", func(p problem.Problem) {
			require.Contains(t, p.Cause, "does not serve a layer")
			require.NotContains(t, p.Cause, "private-name")
			r.endByTime()
		})
	}
}

func TestFailureNamesTheBlobHostOfAnUpstream(t *testing.T) {
	t.Parallel()
	blobHost := porttest.Address(t)
	upstream := newFlakyServer(t, http.RedirectHandler("http://"+blobHost+"/signed-path", http.StatusTemporaryRedirect))
	more := fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q}]}", upstream.url)
	r := configFile{more: more}.start(t, afterFailures(1))
	anonymous(t).Do("GET", r.url+"/v2/hub.test/app/blobs/"+digestOf([]byte("layer")), nil)
	cause := r.status().Await(t, "requests-failing").Cause
	require.Contains(t, cause, "the server "+blobHost)
	require.NotContains(t, cause, "signed-path")
}

func TestOmittedGroupsAreAProblem(t *testing.T) {
	t.Parallel()
	nodes := strings.Join(ellipticstest.Start(t, 1, 2, 3).Remotes(), ", ")
	start := func(groups string) *running {
		return configFile{elliptics: fmt.Sprintf("nodes: [%s]\ngroups: [%s]", nodes, groups)}.start(t)
	}
	all := start("1, 2, 3")
	pushImage(t, all.url, "", "app", "1")
	requireSoon(t, func() bool {
		states, err := all.Storage().Store().Groups().SyncStates(t.Context())
		return err == nil && max(states.GroupCount(), states[1].BootstrapCount) == 3
	}, "the number of groups is not recorded")
	all.stop()

	two := start("1, 2") // The manual says to remove a group in this way.
	awaitNotice(t, two.status(), "storage-groups-omitted", "lists only 2")
	two.stop()

	one := configFile{http: fixedPort(t), elliptics: fmt.Sprintf("nodes: [%s]\ngroups: [1]", nodes)}.start(t)
	one.status().Rehearse(t, "storage-groups-omitted", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "removedgroups to 2")
		one.restartWith("groups: [1]", "groups: [1]\n    removedgroups: 2")
	})
}

// awaitNotice waits for a notice with the given code, whose cause contains text.
func awaitNotice(t *testing.T, status problemtest.Registry, code, text string) {
	t.Helper()
	requireSoon(t, func() bool {
		return slices.ContainsFunc(status.Status(t).Notices, func(p problem.Problem) bool { return p.Code == code && strings.Contains(p.Cause, text) })
	}, "there is no notice "+code)
}

func TestChangedPullRuleThatRefusesEverythingIsAProblem(t *testing.T) {
	t.Parallel()
	rules := strings.Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"), "scan: [scanner]", "admin: [eve]", 1)
	r := configFile{more: rules}.start(t, afterFailures(1))
	status := r.statusFor("eve")
	pull := func(user string, want int) {
		t.Helper()
		as(t, user).Expect(want, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	}
	putScannable(t, r.url)
	pull("signer", http.StatusOK)
	requireSoon(t, func() bool { return r.HasSeenPull("signer", "shop/app") }, "the pull is not recorded")
	r.reloadWith("exempt: [signer]", "exempt: [singer]")
	pull("bob", http.StatusForbidden) // His pulls have never worked.
	status.RequireHealthy(t)
	pull("signer", http.StatusForbidden)
	status.Rehearse(t, "requests-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, `signer by the rule "production"`)
		r.reloadWith("exempt: [singer]", "exempt: [signer]")
		pull("signer", http.StatusOK)
	})
}

func TestRefusedPullUnderUnchangedRulesIsNoProblem(t *testing.T) {
	t.Parallel()
	signer := signaturetest.NewSigner(t)
	rules := strings.Replace(pullRules(t, signer.KeyFile, "shop/**", "enforce"), "scan: [scanner]", "admin: [eve]", 1)
	r := configFile{more: rules}.start(t, afterFailures(1))
	signImage(t, r.url, signer, putScannable(t, r.url))
	as(t, "bob").Expect(http.StatusOK, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	require.NoError(t, r.Reload())
	pushLayer(t, r.url, "alice", "shop/app", "unsigned")
	as(t, "bob").Expect(http.StatusForbidden, "GET", r.url+"/v2/shop/app/manifests/unsigned", nil)
	r.statusFor("eve").RequireHealthy(t)
}

func TestLostLoginsAreANotice(t *testing.T) {
	t.Parallel()
	r := configFile{more: fmt.Sprintf(monitoredRules, passwords(t, "alice"))}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	hasNotice := func() bool { return hasCode(status.Status(t).Notices, "requests-refused") }
	image := r.url + "/v2/app/manifests/1"
	pushImage(t, r.url, "alice", "app", "1")
	as(t, "alice").Do("GET", image, nil)
	anonymous(t).Do("GET", r.url+"/v2/", nil)
	anonymous(t).Do("GET", r.url+"/v2/app/manifests/guess", nil)
	require.False(t, hasNotice())
	// Repeat the requests, because the registry records each one after its response.
	requireSoon(t, func() bool {
		anonymous(t).Do("GET", image, nil)
		return hasNotice()
	}, "there is no notice")
	status.RequireHealthy(t)
	requireSoon(t, func() bool {
		as(t, "alice").Do("GET", image, nil)
		return !hasNotice()
	}, "the notice remains")
}

func TestProxyThatDropsLoginsIsAProblem(t *testing.T) {
	t.Parallel()
	logins := loginsOf(t, "alice")
	for name, sections := range map[string]string{
		"passwords": logins,
		"tokens":    logins + "policy: {access: [{name: all, repositories: ['**'], pull: [alice]}]}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			address := porttest.Address(t)
			var drops atomic.Bool
			proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
				r.SetURL(&url.URL{Scheme: "http", Host: address})
				if drops.Load() {
					r.Out.Header.Del("Authorization")
				}
			}})
			defer proxy.Close()
			listener := fmt.Sprintf("addr: %s\nhost: %s\nprefix: /registry/", address, proxy.URL)
			dir := t.TempDir()
			configFile{http: listener, elliptics: "embedded: " + dir, more: sections}.start(t, afterFailures(1))
			status := localStatus(t, "http://"+address, dir)
			image := proxy.URL + "/registry/v2/app/manifests/1"
			anonymous(t).Do("GET", image, nil)
			status.RequireHealthy(t)

			drops.Store(true)
			as(t, "alice").Expect(http.StatusUnauthorized, "GET", image, nil)
			resp := as(t, "alice").Do("GET", "http://localhost:"+strings.Split(address, ":")[1]+"/registry/v2/app/manifests/1", nil)
			require.Equal(t, http.StatusNotFound, resp.StatusCode, "a client that bypasses the proxy")
			status.Rehearse(t, "auth-header-dropped", func(problem.Problem) { drops.Store(false) })
		})
	}
}

func TestStrangersCannotDisplaceHabits(t *testing.T) {
	t.Parallel()
	rules := fmt.Sprintf(monitoredRules, passwords(t, "alice")) + `    - {name: public, repositories: ["**"], pull: [anonymous]}`
	dir := t.TempDir()
	r := configFile{elliptics: "embedded: " + dir, more: rules}.start(t)
	pushImage(t, r.url, "alice", "app", "1")
	const variants = 100
	for i := range variants {
		for _, path := range []string{"/v2/?x=", "/v2/?ns=", "/v2/app/manifests/1?x=", "/v2/app/manifests/1?ns="} {
			anonymous(t).Do("GET", fmt.Sprint(r.url, path, i), nil)
		}
	}
	r.stop()
	habits := filetest.Read(t, filepath.Join(dir, "habits"))
	require.Less(t, len(habits)/8, variants/2)
}

func TestSlowWebhookIsAProblem(t *testing.T) {
	t.Parallel()
	receiver := newFlakyServer(t, respondWith(http.StatusOK))
	resume := receiver.hang()
	more := fmt.Sprintf("notifications: {endpoints: [{name: deploy, url: %q, timeout: 1h}]}", receiver.url)
	r := configFile{more: more}.start(t, server.WithoutWebhookLag)
	r.status().RequireHealthy(t)
	pushImage(t, r.url, "", "app", "1")
	r.status().Rehearse(t, "webhook-lagging", func(problem.Problem) { resume() })
}
