package server_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

// afterFailures makes that many failures a problem at once. Time alone does not end it.
func afterFailures(count int) func(*server.Server) {
	return server.WithFailureLimits(failure.Limits{Count: count, Recovery: time.Hour, Quiet: time.Hour})
}

// createToken returns a token that was created age ago, and its secret.
func (r *running) createToken(t *testing.T, token tokens.Token, age time.Duration) (tokens.Token, string) {
	t.Helper()
	store := tokens.New(r.Storage().Store(), tokens.Options{Now: func() time.Time { return time.Now().Add(-age) }})
	token, secret, err := store.Create(t.Context(), token)
	require.NoError(t, err)
	return token, secret
}

// statusForRobot returns the status as robot:monitor sees it, who needs no password file.
func (r *running) statusForRobot(t *testing.T) problemtest.Registry {
	t.Helper()
	_, secret := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:monitor"}}, 0)
	return problemtest.Registry{URL: r.url, User: "token", Password: secret}
}

func hasCode(list []problem.Problem, code string) bool {
	return slices.ContainsFunc(list, func(p problem.Problem) bool { return p.Code == code })
}

// flakyServer passes requests to another handler unless it is told to fail.
type flakyServer struct {
	url  string
	fail atomic.Pointer[http.HandlerFunc]
}

func newFlakyServer(t *testing.T, next http.Handler) *flakyServer {
	f := new(flakyServer)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fail := f.fail.Load(); fail != nil {
			(*fail)(w, r)
			return
		}
		next.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	f.url = s.URL
	return f
}

func (f *flakyServer) failWith(fail http.HandlerFunc) (undo func()) {
	f.fail.Store(&fail)
	return func() { f.fail.Store(nil) }
}

// hang leaves all requests unanswered. undo drops their connections.
func (f *flakyServer) hang() (undo func()) {
	undone := make(chan struct{})
	resume := f.failWith(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // Until then, the server does not notice a disconnection.
		select {
		case <-undone:
		case <-r.Context().Done():
		}
		dropConnection(w, r)
	})
	return func() {
		resume()
		close(undone)
	}
}

func dropConnection(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func respondWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

func forwardTo(t *testing.T, address string) http.Handler {
	target, err := url.Parse(address)
	require.NoError(t, err)
	return httputil.NewSingleHostReverseProxy(target)
}

// proxyTo returns a flakyServer in front of a registry.
func proxyTo(t *testing.T, r *running) *flakyServer { return newFlakyServer(t, forwardTo(t, r.url)) }

const monitoredRules = `
auth: {htpasswd: {realm: r, path: %s}}
policy:
  access:
    - {name: all, repositories: ["**"], push: [alice], admin: ["robot:monitor"]}
`

func TestBrokenLoginsNeedNoCheck(t *testing.T) {
	t.Parallel()
	file := passwords(t, "alice")
	r := configFile{more: fmt.Sprintf(monitoredRules, file)}.start(t, server.WithoutDirectChecks, afterFailures(3))
	status := r.statusForRobot(t)
	login := func(user string, want int) {
		as(t, user).Expect(want, "GET", r.url+"/v2/token", nil)
	}
	require.NoError(t, os.Rename(file, file+".moved"))
	login("alice", http.StatusServiceUnavailable)
	requireSoon(t, func() bool { return hasCode(status.Status(t).Notices, "requests-failing") }, "the first failure is a notice")
	require.Equal(t, problem.OK, status.Status(t).Verdict)
	for range 2 {
		login("alice", http.StatusServiceUnavailable)
		login("", http.StatusOK) // The successes of other clients do not hide the failures.
	}
	status.Rehearse(t, "requests-failing", func(p problem.Problem) {
		require.Contains(t, p.Cause, "Logins fail with status 503 (3 times")
		require.NoError(t, os.Rename(file+".moved", file))
		login("alice", http.StatusOK)
	})
	require.Empty(t, status.Status(t).Notices)
}

func TestDeadUpstreamNeedsNoCheck(t *testing.T) {
	t.Parallel()
	source := configFile{}.start(t)
	pushImage(t, source.url, "", "private-name", "1")
	upstream := proxyTo(t, source)
	more := fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q}]}", upstream.url)
	r := configFile{more: more}.start(t, server.WithoutDirectChecks, afterFailures(3))
	pull := func() bool {
		resp := anonymous(t).Do("GET", r.url+"/v2/hub.test/private-name/manifests/1", nil)
		return resp.StatusCode == http.StatusOK
	}
	undo := upstream.failWith(dropConnection)
	for range 3 {
		require.False(t, pull())
	}
	r.status().Rehearse(t, "requests-failing", func(p problem.Problem) {
		require.Contains(t, p.Cause, "upstream registry 127.0.0.1:")
		require.NotContains(t, p.Cause, "private-name")
		undo()
		requireSoon(t, pull, "the mirror recovers")
	})
}

// runWithBrokenAudit returns a registry whose audit log has failed, and the repair.
func runWithBrokenAudit(t *testing.T, prepare ...func(*server.Server)) (*running, func(problem.Problem)) {
	r := configFile{audit: true}.start(t, prepare...)
	require.NoError(t, os.Mkdir(r.audit, 0o700))
	pushImage(t, r.url, "", "app", "1")
	return r, func(problem.Problem) {
		require.NoError(t, os.Remove(r.audit))
		require.NoError(t, r.Reload())
	}
}

func TestUnwritableAuditLogNeedsNoCheck(t *testing.T) {
	t.Parallel()
	r, repair := runWithBrokenAudit(t, server.WithoutDirectChecks, afterFailures(1))
	r.status().Rehearse(t, "errors-logged", repair)
}

func TestUnwritableAuditLogIsAProblemAtOnce(t *testing.T) {
	t.Parallel()
	r, repair := runWithBrokenAudit(t)
	r.status().Rehearse(t, "audit-failing", repair)
}

func TestFullQuotaIsAProblem(t *testing.T) {
	t.Parallel()
	r := configFile{more: "policy: {quotas: [{name: team, prefix: team, bytes: 1000}]}"}.start(t)
	push := func(size, want int) {
		content := random(size)
		anonymous(t).Expect(want, "POST", r.url+"/v2/team/private-name/blobs/uploads/?digest="+digestOf(content), content)
	}
	push(2000, http.StatusForbidden)
	push(600, http.StatusCreated)
	r.status().RequireHealthy(t) // An oversized push is the client's mistake.
	push(600, http.StatusForbidden)
	r.status().Rehearse(t, "quota-full", func(p problem.Problem) {
		require.Contains(t, p.Cause, `"team" for team/`)
		require.NotEmpty(t, p.ID)
		require.NotContains(t, p.Cause, "private-name")
		r.reloadWith("bytes: 1000", "bytes: 9000")
		push(600, http.StatusCreated)
	})
}
