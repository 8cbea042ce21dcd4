package server_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// changing is a registry with logins and the image app:1, whose configuration a test changes.
type changing struct {
	*running
	users   string
	monitor problemtest.Registry
}

// startChanging appends more to the list of access rules.
func startChanging(t *testing.T, more string) *changing {
	c := &changing{users: passwords(t, "alice", "bob")}
	c.running = configFile{http: fixedPort(t), more: fmt.Sprintf(monitoredRules, c.users) + more}.start(t, afterFailures(1))
	c.monitor = c.statusForRobot(t)
	pushImage(t, c.url, "alice", "app", "1")
	return c
}

// rehearseRefusal expects the problem requests-refused with a cause, and that remedy ends it.
func (c *changing) rehearseRefusal(cause string, remedy func()) {
	c.t.Helper()
	c.monitor.Rehearse(c.t, "requests-refused", func(p problem.Problem) {
		require.Contains(c.t, p.Cause, cause)
		remedy()
	})
}

func TestLostAnonymousPullsAreAProblem(t *testing.T) {
	t.Parallel()
	c := startChanging(t, `    - {name: public, repositories: [app], pull: [anonymous]}`)
	pull := func(repository string) int {
		b := anonymous(t).Do("GET", c.url+"/v2/token?scope=repository:"+repository+":pull", nil).Content
		granted := registrytest.Decode[struct{ Token string }](t, b)
		return anonymous(t).Do("GET", c.url+"/v2/"+repository+"/manifests/1", nil, "Authorization", "Bearer "+granted.Token).StatusCode
	}
	require.Equal(t, http.StatusOK, pull("app"))
	c.restartWith("pull: [anonymous]", "pull: [bob]")

	// Neither a challenge, nor a forged token, nor a pull that has never worked counts.
	anonymous(t).Do("GET", c.url+"/v2/app/manifests/1", nil)
	anonymous(t).Do("GET", c.url+"/v2/app/manifests/1", nil, "Authorization", "Bearer forged")
	require.Equal(t, http.StatusUnauthorized, pull("private"))
	c.monitor.RequireHealthy(t)

	require.Equal(t, http.StatusUnauthorized, pull("app"))
	c.rehearseRefusal("by anonymous (status 401)", func() { c.restartWith("pull: [bob]", "pull: [anonymous]") })
}

func TestUserLostInARestartIsAProblem(t *testing.T) {
	t.Parallel()
	c := startChanging(t, "")
	c.stop()
	require.NoError(t, os.Rename(passwords(t, "bob"), c.users))
	require.NoError(t, os.Chtimes(c.users, time.Time{}, time.Now().Add(-time.Hour)))
	c.restart()
	as(t, "mallory").Do("GET", c.url+"/v2/", nil)
	c.monitor.RequireHealthy(t)
	as(t, "alice").Do("GET", c.url+"/v2/", nil)
	c.rehearseRefusal("no longer in the password file: alice", func() {
		require.NoError(t, os.Rename(passwords(t, "alice", "bob"), c.users))
		as(t, "alice").Do("GET", c.url+"/v2/", nil)
	})
}

func TestRestartDoesNotTurnMistakesIntoProblems(t *testing.T) {
	t.Parallel()
	c := startChanging(t, `    - {name: cleanup, repositories: [app], delete: [alice]}`)
	send := func(method, path string, want int) (digest string) {
		t.Helper()
		resp := as(t, "alice").Expect(want, method, c.url+"/v2/app/"+path, nil)
		return resp.Header.Get("Docker-Content-Digest")
	}
	pushImage(t, c.url, "alice", "other", "1") // An empty registry would be a problem of its own.
	byDigest := "manifests/" + send("GET", "manifests/1", http.StatusOK)
	send("GET", byDigest, http.StatusOK)
	send("POST", "blobs/uploads/", http.StatusAccepted)
	send("DELETE", byDigest, http.StatusAccepted)
	c.restart()
	send("GET", "manifests/1", http.StatusNotFound)
	send("GET", byDigest, http.StatusNotFound)

	_, secret := c.createToken(t, tokens.Token{For: policy.User{Name: "alice"}, Limits: &access.Limits{Actions: []policy.Action{policy.Pull}}}, 0)
	anonymous(t).Expect(http.StatusForbidden, "POST", c.url+"/v2/app/blobs/uploads/", nil, "Authorization", "Bearer "+secret)
	c.monitor.RequireHealthy(t)
}

func TestChangedPrefixIsAProblem(t *testing.T) {
	t.Parallel()
	c := startChanging(t, "")
	anonymous(t).Do("GET", c.url+"/v2/", nil)
	c.restartWith("addr:", "prefix: /new/\n  addr:")
	anonymous(t).Do("GET", c.url+"/v2/", nil)
	c.monitor.URL += "/new"
	require.Contains(t, c.monitor.Await(t, "requests-refused").Cause, "status 404")
}

func TestRuleThatARestartTightensIsAProblem(t *testing.T) {
	t.Parallel()
	c := startChanging(t, "  immutable: [{name: releases, repositories: [app], tags: [v*]}]")
	overwrite := func(tag string, want int) {
		t.Helper()
		blob := []byte(time.Now().String())
		as(t, "alice").Do("POST", c.url+"/v2/app/blobs/uploads/?digest="+digestOf(blob), blob)
		as(t, "alice").Expect(want, "PUT", c.url+"/v2/app/manifests/"+tag, smallManifest(blob, 0), "Content-Type", "application/vnd.oci.image.manifest.v1+json")
	}
	overwrite("latest", http.StatusCreated)
	overwrite("v1", http.StatusCreated)
	c.restartWith("immutable: [", "immutable: [{name: unrelated, repositories: [other], tags: [v9]}, ")
	overwrite("v1", http.StatusForbidden)
	c.monitor.RequireHealthy(t)

	c.restartWith("tags: [v*]", `tags: ["*"]`)
	overwrite("v2", http.StatusCreated)
	overwrite("latest", http.StatusForbidden)
	c.rehearseRefusal(`alice by the rule "releases"`, func() { c.restartWith(`tags: ["*"]`, "tags: [v*]") })
}

func TestRefusedReportsAreAProblem(t *testing.T) {
	t.Parallel()
	c := startChanging(t, `    - {name: reporters, repositories: ["**"], report: ["robot:*"]}`)
	report := func(robot string, want int) {
		t.Helper()
		_, secret := c.createToken(t, tokens.Token{For: policy.User{Name: robot}}, 0)
		body := []byte(`{"environment": "production", "hosts": ["registry.test"], "images": ["registry.test/app:1"]}`)
		anonymous(t).Expect(want, "POST", c.url+"/ui/running/report", body, "Content-Type", "application/json", "Authorization", "Bearer "+secret)
	}
	report("robot:old", http.StatusOK)
	c.monitor.RequireHealthy(t)
	report("robot:new", http.StatusConflict)
	c.rehearseRefusal("robot:new (status 409)", func() {
		admin := anonymous(t).With("Authorization", "Bearer "+c.monitor.Password)
		admin.PostJSON(http.StatusOK, c.url+"/ui/running/remove", `{"environment": "production"}`)
		report("robot:new", http.StatusOK)
	})
}

func TestDroppedSectionsAreReported(t *testing.T) {
	t.Parallel()
	const quotas = "  quotas: [{name: all, repositories: [app], tags: 100}]"
	c := startChanging(t, quotas)
	c.restartWith(quotas, "")
	awaitNotice(t, c.monitor, "config-section-dropped", "policy.quotas")
	c.monitor.RequireHealthy(t)
}

func TestUploadsWhoseDataNeverArrivesAreAProblem(t *testing.T) {
	t.Parallel()
	shared := configFile{http: "secret: the-secret-of-both-registries", elliptics: oneGroup(t)}
	r, other := shared.start(t, afterFailures(1)), shared.start(t)
	// startUploads starts uploads at r, and continues each with next.
	startUploads := func(next func(location string)) {
		for range server.FailedAttempts {
			next(startUpload(t, r.url))
		}
	}
	startUploads(func(location string) { anonymous(t).Do("DELETE", location, nil) })
	r.status().RequireHealthy(t)

	// Data that reaches another registry shows that the client's pushes work.
	startUploads(func(string) {})
	startUploads(func(location string) {
		anonymous(t).Do("PATCH", strings.Replace(location, r.url, other.url, 1), []byte("data"))
	})
	r.status().RequireHealthy(t)

	startUploads(func(string) {})
	pushImage(t, r.url, "", "small", "1")
	r.status().Rehearse(t, "uploads-abandoned", func(problem.Problem) { pushImage(t, r.url, "", "hello", "1") })

	startUploads(func(location string) {
		withoutQuery, _, _ := strings.Cut(location, "?")
		anonymous(t).Expect(http.StatusNotFound, "PATCH", withoutQuery, []byte("data"))
	})
	r.status().Await(t, "uploads-abandoned")
}
