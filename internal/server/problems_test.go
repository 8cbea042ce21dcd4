package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

func (r *running) status() problemtest.Registry { return problemtest.Registry{URL: r.url} }

func (r *running) statusFor(user string) problemtest.Registry {
	return problemtest.Registry{URL: r.url, User: user, Password: secrettest.Password(user)}
}

func TestFailedReloadIsAProblem(t *testing.T) {
	t.Parallel()
	r := configFile{audit: true}.start(t)
	const missingKey = "signatures: [{file: missing.pub}]\n"
	servertest.Edit(t, r.file, "", missingKey)
	require.Error(t, r.Reload())
	r.status().Rehearse(t, "config-reload-failed", func(p problem.Problem) {
		require.Contains(t, p.Cause, "missing.pub")
		r.reloadWith(missingKey, "")
	})
	records := filetest.Read(t, r.audit)
	require.Regexp(t, `^\{.*"action":"reload","reason":".*missing.pub.*\}\n\{.*"action":"reload"\}\n$`, records)
}

func TestProblemsOfGroups(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{metrics: true, elliptics: onCluster(c, 1, 2, 3)}.start(t)
	status := r.status()
	status.RequireHealthy(t)
	header := func() string {
		return anonymous(t).Do("GET", r.url+"/ui/", nil, "Accept", "text/html").Text()
	}
	require.Contains(t, header(), `href="/ui/status">No problems</a>`)

	c.Stop(2)
	status.Rehearse(t, "storage-unreachable", func(p problem.Problem) {
		require.Contains(t, p.Cause, c.Remote(2))
		requireSoon(t, func() bool {
			return r.scrape(c)[`elliptics_registry_problems{code="storage-unreachable",severity="warning"}`] == "1" &&
				strings.Contains(header(), `<a class="state warning" href="/ui/status">1 problem</a>`)
		}, "the metric and the header show the problem")
		c.Restart(2)
	})
	require.Equal(t, "0", r.scrape(c)[`elliptics_registry_problems{code="storage-unreachable",severity="warning"}`])

	refuseWrites := func(reason wire.Status) (stop func(problem.Problem)) {
		failure := c.Fail(0, wire.CmdWrite, -1, node.Fault{Status: reason})
		pushBlob(t, r.url, random(10))
		return func(problem.Problem) { failure.Stop() }
	}
	status.Rehearse(t, "storage-full", refuseWrites(wire.ErrNoSpace))
	status.Rehearse(t, "storage-read-only", refuseWrites(wire.ErrReadOnly))

	c.Stop(1)
	c.Stop(2)
	status.Rehearse(t, "registry-unavailable", func(problem.Problem) {
		c.Restart(1)
		c.Restart(2)
	})
	status.AwaitHealthy(t)
}

func TestBackfillIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	settings := configFile{elliptics: onCluster(c, 1, 2, 3)}.load(t)
	markInSync(t, c, settings, 2, 3)
	obstacle := c.Fail(0, wire.CmdIterator, -1, node.Fault{Status: wire.ErrAgain})
	status := run(t, settings).status()
	require.False(t, status.ClaimsHealth(t), "the start hides the backfill")
	status.Rehearse(t, "storage-backfilling", func(problem.Problem) { obstacle.Stop() })
}

// A status never says "ok" for a subject that it could not check.
func TestFailedCheckIsAProblem(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1)
	r := configFile{elliptics: onCluster(c)}.start(t)
	require.NoError(t, r.Storage().SaveLastRun(t.Context(), backend.LastRun{Command: "fsck", Ended: time.Now()}))
	// Only the check's own record fails. The registry rereads the disk marker after each new
	// connection, and would be unavailable if that read failed too.
	lastRun := wire.HashID("DOCKER", "lastrun:fsck")
	failure := c.FailIf(0, -1, node.Fault{Status: wire.ErrAgain}, func(h wire.Header) bool { return h.ID == lastRun })
	r.status().Rehearse(t, "status-incomplete", func(p problem.Problem) {
		require.Contains(t, p.Cause, "The check of fsck and scrub failed")
		failure.Stop()
	})
}

func TestFailingTaskIsAProblem(t *testing.T) {
	t.Parallel()
	receiver := newFlakyServer(t, respondWith(http.StatusOK))
	repair := receiver.failWith(respondWith(http.StatusServiceUnavailable))
	r := configFile{
		more: "notifications: {endpoints: [{name: deploy, url: '" + receiver.url + "', backoff: 50ms}]}",
	}.start(t, server.WithoutGracePeriods)
	pushImage(t, r.url, "", "app", "1")
	r.status().Rehearse(t, "task-failing", func(p problem.Problem) {
		require.Contains(t, p.Cause, "webhook deploy")
		repair()
	})
}

func TestExpiringTokenIsAProblem(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	r := runWithScanner(t, "")
	create := func(age, left time.Duration) string {
		token, _ := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ci"}, Expires: time.Now().Add(left)}, age)
		return token.ID
	}
	create(300*day, 20*day)
	create(day, 6*day)
	r.statusFor("root").RequireHealthy(t)
	id := create(80*day, 10*day)
	r.statusFor("root").Rehearse(t, "token-expiring", func(p problem.Problem) {
		require.Contains(t, p.Cause, id+" of robot:ci")
		as(t, "root").Expect(http.StatusOK, "POST", r.url+"/ui/tokens/revoke", fmt.Appendf(nil, `{"id": %q}`, id), "Content-Type", "application/json")
	})
}

func TestStoppedScannerIsAProblem(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1)
	file := configFile{elliptics: onCluster(c), audit: true, more: fmt.Sprintf(scanRules, passwords(t, "alice", "bob", "scanner", "root"))}
	patient := file.start(t)
	file.metrics = true
	r := file.start(t, server.WithoutGracePeriods)
	status := r.statusFor("root")
	first := pushPlatformImage(t, r.url, "alice", "shop/first")
	pushPlatformImage(t, r.url, "alice", "without-scanner")
	status.RequireHealthy(t)
	require.Equal(t, http.StatusOK, storeScan(t, r.url, "scanner", "shop/first", first))
	status.RequireHealthy(t)

	second := pushPlatformImage(t, r.url, "alice", "shop/second")
	patient.statusFor("root").RequireHealthy(t)
	status.Rehearse(t, "scans-stopped", func(p problem.Problem) {
		require.Contains(t, p.Cause, "Images that wait: 1.")
		series := r.scrape(c)
		require.Equal(t, "1", series["elliptics_registry_scans_due"])
		require.Contains(t, series, "elliptics_registry_scan_last_timestamp_seconds")
		for _, user := range []string{"", "alice", "scanner"} {
			for _, format := range []string{"text/html", "application/json"} {
				resp := as(t, user).Do("GET", r.url+"/ui/status", nil, "Accept", format)
				require.Equal(t, http.StatusForbidden, resp.StatusCode, user)
				require.NotContains(t, resp.Text(), "problem", user)
			}
			resp := as(t, user).Do("GET", r.url+observe.LocalStatusPath, nil)
			require.Equal(t, http.StatusNotFound, resp.StatusCode, user)
		}
		require.Equal(t, http.StatusOK, storeScan(t, r.url, "scanner", "shop/second", second))
	})
	records := filetest.Read(t, r.audit)
	require.Regexp(t, `"action":"scan","user":"scanner".*"repository":"shop/second","digest":"`+second, records)
}

func TestUpcomingRefusalIsAProblem(t *testing.T) {
	t.Parallel()
	signer := signaturetest.NewSigner(t)
	rules := strings.Replace(pullRules(t, signer.KeyFile, "shop/**", "report"), "scan: [scanner]", "admin: [eve]", 1)
	r := configFile{more: rules}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "v1")
	resp := as(t, "bob").Do("GET", r.url+"/v2/shop/app/manifests/v1", nil)
	r.statusFor("eve").Rehearse(t, "pull-rule-will-refuse", func(problem.Problem) {
		signImage(t, r.url, signer, putManifest(t, r.url, "v1", resp.Header.Get("Content-Type"), resp.Content))
	})
}
