package server_test

import (
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

const monitorRule = `policy: {access: [{name: all, repositories: ["**"], pull: [users], admin: ["robot:monitor"]}]}`

// forgedText stands for text that a client puts into a token.
const forgedText = "text-of-the-client"

// writeKeySet writes a JSON Web Key Set with one key.
func writeKeySet(t *testing.T, file string, key *ecdsa.PrivateKey) {
	t.Helper()
	text, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: forgedText}}})
	require.NoError(t, err)
	filetest.Write(t, file, text)
}

func TestUnreachableIssuerIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	issuer := oidctest.Start(t, "")
	ca := filetest.Temp(t, "ca.pem", issuer.PEM)
	more := fmt.Sprintf("auth: {oidc: [{name: ci, issuer: %q, audience: registry, ca: %q, claims: {sub: job}}]}\n", issuer.URL, ca) + monitorRule
	r := configFile{more: more}.start(t, server.WithoutGracePeriods)
	status := r.statusForRobot(t)
	job := oidctest.Claims{"iss": issuer.URL, "aud": "registry", "sub": "job", "exp": time.Now().Add(time.Hour).Unix()}
	canLogIn := func(token string) bool {
		resp := anonymous(t).Do("GET", r.url+"/v2/token", nil, loginWith(token)...)
		return resp.StatusCode == http.StatusOK
	}
	require.True(t, canLogIn(issuer.Token(job)))

	forger, _, _ := newCertificate(t, t.TempDir(), "forger")
	require.False(t, canLogIn(oidctest.Sign(t, forger, forgedText, "ES256", job)))
	require.Contains(t, status.Await(t, "auth-key-unknown").Cause, `the issuer "ci"`)
	require.NotContains(t, fmt.Sprint(status.Status(t)), forgedText)
	status.RequireHealthy(t)

	issuer.SetDown(true)
	issuer.Rotate()
	// The registry asks an issuer at most every five seconds, so the first logins may not notice.
	require.Eventually(t, func() bool { return !canLogIn(issuer.Token(job)) && !status.ClaimsHealth(t) }, accidentTimeout, 500*time.Millisecond)
	status.Rehearse(t, "auth-issuer-unreachable", func(problem.Problem) { issuer.SetDown(false) })
	require.True(t, canLogIn(issuer.Token(job)))
}

func TestUnknownKeyOfTheTokenServerIsANotice(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"rootcertbundle", "jwks"} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			keys := filepath.Join(t.TempDir(), "keys")
			oldKey, oldCert, _ := newCertificate(t, t.TempDir(), "old")
			newKey, newCert, _ := newCertificate(t, t.TempDir(), "new")
			trust := func(key *ecdsa.PrivateKey, cert string) {
				if setting == "jwks" {
					writeKeySet(t, keys, key)
					return
				}
				require.NoError(t, os.Rename(cert, keys))
			}
			trust(oldKey, oldCert)
			r := configFile{
				http: fixedPort(t),
				more: fmt.Sprintf("auth: {token: {realm: 'http://127.0.0.1:1/token', service: s, issuer: i, %s: %q}}\n", setting, keys) + monitorRule,
			}.start(t)
			status := r.statusForRobot(t)
			valid := oidctest.Claims{"iss": "i", "aud": "s", "sub": "alice", "exp": time.Now().Add(time.Hour).Unix()}
			get := func(key *ecdsa.PrivateKey, claims oidctest.Claims) int {
				resp := anonymous(t).Do("GET", r.url+"/v2/", nil, "Authorization", "Bearer "+oidctest.Sign(t, key, forgedText, "ES256", claims))
				require.NotContains(t, resp.Text(), "auth.token", "the cause is only for the log")
				return resp.StatusCode
			}
			require.Equal(t, http.StatusOK, get(oldKey, valid))
			require.Equal(t, http.StatusUnauthorized, get(oldKey, valid.With(oidctest.Claims{"exp": 1})))
			require.Equal(t, http.StatusUnauthorized, get(newKey, valid.With(oidctest.Claims{"iss": "another"})))
			require.NotContains(t, fmt.Sprint(status.Status(t)), "auth-key-unknown")

			require.Equal(t, http.StatusUnauthorized, get(newKey, valid))
			require.NotContains(t, fmt.Sprint(status.Status(t)), forgedText)
			status.RequireHealthy(t)
			status.Rehearse(t, "auth-key-unknown", func(problem.Problem) {
				trust(newKey, newCert)
				r.restart()
				require.Equal(t, http.StatusOK, get(newKey, valid))
			})
		})
	}
}

func TestWrongClientSecretIsAProblem(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
	issuer.ClientSecret = "right"
	ca, address := filetest.Temp(t, "ca.pem", issuer.PEM), porttest.Address(t)
	more := fmt.Sprintf("auth: {oidc: [{name: sso, issuer: %q, audience: registry, ca: %q, signin: true, clientsecret: wrong}]}\n", issuer.URL, ca)
	r := configFile{http: fmt.Sprintf("addr: %s\nhost: http://%[1]s", address), more: more + monitorRule}.start(t)
	status := r.statusForRobot(t)
	forgeCode := func() {
		b := r.newBrowser(*withoutRedirects)
		next, err := b.open("/login/with/sso").Location()
		require.NoError(t, err)
		b.Expect(http.StatusForbidden, "GET", "/login/callback/sso?code=forged&state="+next.Query().Get("state"), nil)
	}
	forgeCode()
	status.Rehearse(t, "auth-signin-refused", func(problem.Problem) {
		r.restartWith("clientsecret: wrong", "clientsecret: right")
	})
	forgeCode()
	status.RequireHealthy(t)
}

// The registry cannot ask these signers for their keys, and anybody can forge such a token.
func TestUnknownKeyForAKnownUserIsANotice(t *testing.T) {
	t.Parallel()
	const signer = "https://127.0.0.1:1"
	sections := map[string]string{
		"issuer":       "auth: {oidc: [{name: ci, issuer: %q, audience: s, jwks: %q, claims: {aud: s}}]}\n",
		"token server": "auth: {token: {realm: %[1]q, service: s, issuer: %[1]q, jwks: %[2]q}}\n",
	}
	for kind, section := range sections {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			keys := filepath.Join(t.TempDir(), "keys")
			oldKey, _, _ := newCertificate(t, t.TempDir(), "old")
			newKey, _, _ := newCertificate(t, t.TempDir(), "new")
			writeKeySet(t, keys, oldKey)
			r := configFile{
				http: fixedPort(t) + "\ntrustedproxies: [127.0.0.1/32]",
				more: fmt.Sprintf(section, signer, keys) + monitorRule,
			}.start(t, afterFailures(1))
			status := r.statusForRobot(t)
			alice := oidctest.Claims{"iss": signer, "aud": "s", "sub": "alice", "exp": time.Now().Add(time.Hour).Unix()}
			logIn := func(from string, key *ecdsa.PrivateKey, claims oidctest.Claims, want int) {
				t.Helper()
				token := oidctest.Sign(t, key, forgedText, "ES256", claims)
				header := []string{"Authorization", "Bearer " + token}
				if kind == "issuer" {
					header = loginWith(token)
				}
				anonymous(t).Expect(want, "GET", r.url+"/v2/", nil, append(header, "X-Forwarded-For", from)...)
			}
			logIn("192.0.2.1", oldKey, alice, http.StatusOK)
			logIn("192.0.2.2", newKey, alice, http.StatusUnauthorized)
			status.Await(t, "auth-key-unknown")
			status.RequireHealthy(t)
		})
	}
}

func TestPermissionThatTheTokenServerWithdrawsIsAProblem(t *testing.T) {
	t.Parallel()
	key, cert, _ := newCertificate(t, t.TempDir(), "signer")
	more := fmt.Sprintf("auth: {token: {realm: 'http://127.0.0.1:1/token', service: s, issuer: i, rootcertbundle: %q}}", cert)
	dir := t.TempDir()
	r := configFile{elliptics: "embedded: " + dir, more: more}.start(t, afterFailures(1))
	status := localStatus(t, r.url, dir)
	push := func(user string, want int, actions ...string) {
		t.Helper()
		claims := oidctest.Claims{"iss": "i", "aud": "s", "sub": user, "exp": time.Now().Add(time.Hour).Unix()}
		claims["access"] = []any{map[string]any{"type": "repository", "name": "app", "actions": actions}}
		anonymous(t).Expect(want, "POST", r.url+"/v2/app/blobs/uploads/", nil, "Authorization", "Bearer "+oidctest.Sign(t, key, "", "ES256", claims))
	}
	push("alice", http.StatusAccepted, "pull", "push")
	push("bob", http.StatusUnauthorized, "pull")
	status.RequireHealthy(t)
	push("alice", http.StatusUnauthorized, "pull")
	status.Rehearse(t, "requests-refused", func(problem.Problem) { push("alice", http.StatusAccepted, "pull", "push") })
}
