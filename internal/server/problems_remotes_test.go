package server_test

import (
	"crypto/ecdsa"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Clients get the cached tag during each of these outages, so no request fails.
func TestOutdatedCacheIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := configFile{}.start(t)
	pushImage(t, source.url, "", "private-name", "1")
	for name, fail := range map[string]http.HandlerFunc{
		"down": dropConnection, "forbidden": respondWith(http.StatusForbidden), "not a registry": http.NotFound,
		"hangs": nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			upstream := proxyTo(t, source)
			more := fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q, check: 1ms}]}", upstream.url)
			r := configFile{more: more}.start(t, server.WithoutGracePeriods)
			pull := func(image string) int {
				return anonymous(t).Do("GET", r.url+"/v2/hub.test/"+image, nil).StatusCode
			}
			requireNoOutage := func() { require.False(t, hasCode(r.status().Status(t).Problems, "mirror-upstream-failing")) }
			require.Equal(t, http.StatusNotFound, pull("none/manifests/1"))
			requireNoOutage()
			require.Equal(t, http.StatusOK, pull("private-name/manifests/1"))
			require.Equal(t, http.StatusNotFound, pull("private-name/manifests/2"))
			requireNoOutage()

			var undo func()
			if fail == nil {
				undo = upstream.hang()
			} else {
				undo = upstream.failWith(fail)
			}
			undo = sync.OnceFunc(undo)
			defer undo()
			require.Eventually(t, func() bool {
				pull("private-name/manifests/1")
				return hasCode(r.status().Status(t).Problems, "mirror-upstream-failing")
			}, accidentTimeout, 10*time.Millisecond)
			r.status().Rehearse(t, "mirror-upstream-failing", func(p problem.Problem) {
				require.NotContains(t, p.Cause, "private-name")
				undo()
			})
		})
	}
}

func TestStoppedTokenServerIsAProblem(t *testing.T) {
	t.Parallel()
	key, cert, _ := newCertificate(t, t.TempDir(), "tokens")
	realm := newFlakyServer(t, respondWith(http.StatusUnauthorized))
	more := fmt.Sprintf("auth: {token: {realm: %q, service: s, issuer: i, rootcertbundle: %q}}\n", realm.url, cert) + monitorRule
	r := configFile{more: more}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	get := func(authorization string, want int) {
		anonymous(t).Expect(want, "GET", r.url+"/v2/", nil, "Authorization", authorization)
	}
	valid := "Bearer " + oidctest.Sign(t, key, "", "ES256", oidctest.Claims{"iss": "i", "aud": "s", "sub": "alice", "exp": time.Now().Add(time.Hour).Unix()})

	undo := realm.failWith(dropConnection)
	get(valid, http.StatusOK)
	get("", http.StatusUnauthorized)
	status.AwaitHealthy(t) // Only the clients may be able to reach the realm.
	undo()
	awaitNotice(t, status, "auth-token-server-failing", "no anonymous token")
	status.RequireHealthy(t)

	undo = realm.failWith(dropConnection)
	status.Rehearse(t, "auth-token-server-failing", func(problem.Problem) { undo() })

	issueWith := func(key *ecdsa.PrivateKey) {
		token := oidctest.Sign(t, key, "", "ES256", oidctest.Claims{"iss": "i", "aud": "s", "exp": time.Now().Add(time.Hour).Unix()})
		realm.failWith(func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprintf(w, `{"token": %q}`, token) })
	}
	rotated, _, _ := newCertificate(t, t.TempDir(), "rotated")
	issueWith(rotated)
	status.Rehearse(t, "auth-token-server-failing", func(p problem.Problem) {
		require.Contains(t, p.Cause, "refuses the tokens")
		issueWith(key)
	})
}

func TestPullWithoutAScannerIsAProblem(t *testing.T) {
	t.Parallel()
	rules := strings.Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"), "signers: [release]", "severity: high, requirescan: true, grace: 0d", 1)
	rules = strings.Replace(rules, "scan: [scanner]", "scan: [scanner], admin: [eve]", 1)
	r := configFile{more: rules}.start(t, server.WithoutGracePeriods)
	image := putScannable(t, r.url)
	as(t, "bob").Expect(http.StatusServiceUnavailable, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	r.statusFor("eve").Rehearse(t, "pull-rule-blocking", func(problem.Problem) {
		report := []byte(`{"report": {"scanner": "test", "packages": [], "findings": []}}`)
		as(t, "scanner").Expect(http.StatusOK, "POST", r.url+"/ui/scans/shop/app@"+string(image.Digest), report, "Content-Type", "application/json")
	})
}

func TestWrongSigningKeyIsAProblem(t *testing.T) {
	t.Parallel()
	signer, key := signaturetest.NewSigner(t), filepath.Join(t.TempDir(), "key")
	trust := func(s *signaturetest.Signer) { filetest.Write(t, key, filetest.Read(t, s.KeyFile)) }
	trust(signer)
	rules := strings.Replace(pullRules(t, key, "shop/**", "enforce"), "scan: [scanner]", "admin: [eve]", 1)
	r := configFile{more: rules}.start(t, server.WithoutGracePeriods)
	status := r.statusFor("eve")
	pull := func(user string, want int) {
		as(t, user).Expect(want, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	}
	image := putScannable(t, r.url)
	pull("signer", http.StatusOK)
	pull("bob", http.StatusForbidden)
	status.AwaitHealthy(t) // The rule is meant to refuse an unsigned image.
	signImage(t, r.url, signer, image)
	pull("bob", http.StatusOK)

	trust(signaturetest.NewSigner(t))
	require.NoError(t, r.Reload())
	pull("bob", http.StatusForbidden)
	status.Rehearse(t, "pull-rule-blocking", func(problem.Problem) {
		trust(signer)
		require.NoError(t, r.Reload())
	})
}

func TestSigningKeyThatARestartReplacesIsAProblem(t *testing.T) {
	t.Parallel()
	signer, other := signaturetest.NewSigner(t), signaturetest.NewSigner(t)
	rules := strings.Replace(pullRules(t, signer.KeyFile, "shop/**", "enforce"), "scan: [scanner]", "admin: [eve]", 1)
	r := configFile{http: fixedPort(t), more: rules}.start(t, afterFailures(1))
	pull := func(want int) {
		as(t, "bob").Expect(want, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	}
	signImage(t, r.url, signer, putScannable(t, r.url))
	pull(http.StatusOK)
	r.restartWith(signer.KeyFile, other.KeyFile)
	pull(http.StatusForbidden)
	r.statusFor("eve").Rehearse(t, "requests-refused", func(problem.Problem) { r.restartWith(other.KeyFile, signer.KeyFile) })
	pull(http.StatusOK)
}

func TestFailingCollectorIsAProblem(t *testing.T) {
	collector := newFlakyServer(t, respondWith(http.StatusOK))
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
	undo := collector.failWith(respondWith(http.StatusUnauthorized))
	r := configFile{}.start(t, server.WithoutGracePeriods)
	r.status().Rehearse(t, "task-failing", func(p problem.Problem) {
		require.Contains(t, p.Cause, "traces")
		undo()
	})
}
