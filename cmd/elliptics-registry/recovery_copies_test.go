package main

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
)

func TestOlderDiskIsNotReady(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := newBucketSite(t, fake), newBucketSite(t, fake)
	p := live.serve()
	first := p.image("shop/app", "1.0", "anna", "the first app", nil)
	leak := p.image("shop/app", "leak", "anna", "a password", nil)
	token := live.token("robot:leaked")
	live.run(0, "bucket sync")
	live.stop()
	live.copyDataTo(older)
	second := live.serve().image("shop/app", "2.0", "anna", "the second app", nil)
	live.run(0, "token revoke "+token)
	live.run(0, "purge --yes shop/app@"+string(leak.Digest))
	live.run(0, "bucket sync")
	live.stop()

	p = older.serve()
	// On a slow machine, the comparison with the bucket continues after the start.
	await(t, "the comparison", func() bool {
		return older.api().Status("GET", "/readyz") == http.StatusServiceUnavailable
	})
	older.requireImage("shop/app:1.0", first, "the first app")
	older.awaitPushStatus(http.StatusMethodNotAllowed)
	require.Contains(t, runCommand(t, "mirror", "block", older.base, "docker.io/app").message(t), "a registry that accepts changes")
	status := problemtest.Registry{URL: older.base}
	await(t, "the advice", func() bool { return strings.Contains(status.Await(t, "registry-outdated").Remedy, "--restore") })
	status.Rehearse(t, "registry-outdated", func(found problem.Problem) {
		require.Contains(t, found.Remedy, "bucket claim")
		require.Contains(t, older.run(0, "bucket claim"), "lacks: the images shop/app:2.0\n")
	})
	older.api().Expect(http.StatusOK, "GET", "/readyz", nil)
	older.api().Expect(http.StatusNotFound, "GET", "/v2/shop/app/manifests/leak", nil)
	require.NotContains(t, older.run(0, "token list"), "robot:leaked")
	fixed := p.image("shop/app", "1.0", "anna", "the fixed app", nil)
	status.Rehearse(t, "backup-left-behind", func(found problem.Problem) {
		older.run(0, regexp.MustCompile(`"(import [^"]+)"`).FindStringSubmatch(found.Remedy)[1])
	})
	older.requireImage("shop/app:2.0", second, "the second app")
	older.requireImage("shop/app:1.0", fixed, "the fixed app")
	older.api().Expect(http.StatusNotFound, "GET", "/v2/shop/app/manifests/leak", nil)
}

// loginStatus returns the HTTP status of a request with a token.
func (s *bucketSite) loginStatus(token string) int {
	return registrytest.New(s.t, s.base).As("robot", token).Do(http.MethodGet, "/v2/", nil).StatusCode
}

func TestOlderDiskLosesNoDecision(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older, next := newBucketSite(t, fake), newBucketSite(t, fake), newRecoveringSite(t, fake)
	leak := live.serve().image("shop/app", "leak", "anna", "a password", nil)
	revokedLater, revokedOnDisk, kept := live.token("robot:later"), live.token("robot:disk"), live.token("robot:kept")
	live.run(0, "bucket sync")
	live.stop()
	live.copyDataTo(older)
	live.run(0, "token revoke "+revokedLater)
	live.run(0, "bucket sync")

	older.run(0, "token revoke "+revokedOnDisk)
	older.run(0, "purge --yes shop/app@"+string(leak.Digest))
	advice := older.run(cli.StatusProblems, "bucket sync")
	commands := regexp.MustCompile(`"((?:token revoke|purge --yes) [^"]+)"`).FindAllStringSubmatch(advice, -1)
	require.Len(t, commands, 2, advice)

	users := filetest.Write(t, filepath.Join(older.dir, "htpasswd"), usersWith(t, "secret", "anna"))
	older.configure("bucket: {", "auth: {htpasswd: {realm: r, path: "+users+"}}\nbucket: {")
	older.serve()
	await(t, "the refusal", func() bool { return older.loginStatus(revokedLater) == http.StatusUnauthorized })
	require.Equal(t, http.StatusOK, older.loginStatus(kept))
	older.stop()

	next.serve() // This fails if the older disk has opened a second branch.
	for _, command := range commands {
		next.run(0, command[1])
	}
	next.api().Expect(http.StatusNotFound, "GET", "/v2/shop/app/manifests/leak", nil)
	require.Equal(t, []string{"robot:kept"}, regexp.MustCompile(`robot:\w+`).FindAllString(next.run(0, "token list"), -1))
}

func TestGoingBackNamesLaterTokens(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	live := newBucketSite(t, fake)
	live.serve().image("shop/app", "1.0", "anna", "the app", nil)
	live.run(0, "token create --for robot:ci")
	time.Sleep(time.Second) // A token records only the second of its creation.
	var earlier bucket.Status
	live.json(0, "bucket sync", &earlier)
	live.stop()
	live.run(0, "token create --for robot:intruder")
	live.run(0, "bucket sync")

	out := newBucketSite(t, fake).run(0, "restore s3://images/production --drill --tokens --snapshot "+earlier.Snapshot)
	require.Contains(t, out, "of robot:intruder was created after the snapshot")
	require.NotContains(t, out, "robot:ci")
}

func TestStagingCopyDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	newSite := func() *bucketSite {
		site := newRecoveringSite(t, fake)
		site.configure("bucket: {", "bucket: {askowner: true, ")
		return site
	}
	production, staging := newSite(), newSite()
	app := production.serve().image("shop/app", "1.0", "anna", "the app", nil)
	production.run(0, "bucket sync")

	_, started := staging.startInBackground()
	require.Eventually(t, func() bool {
		h, err := layout.New(fake.Client(t)).History(t.Context())
		return len(started) > 0 || err == nil && len(h.RollCalls) > 0
	}, waitTimeout, 20*time.Millisecond)
	production.run(0, "bucket sync") // This saves the wait for the next round.
	require.ErrorIs(t, <-started, bucket.ErrOwnerRuns)
	production.awaitPushStatus(http.StatusAccepted)
	production.stop()
	require.ErrorIs(t, staging.start(), bucket.ErrOwnerRuns)

	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "roll-call") {
			t.Error("a recovery asks for an owner that has stopped in order")
		}
		return false
	})
	successor := newSite()
	successor.serve()
	successor.requireImage("shop/app:1.0", app, "the app")
	require.NotContains(t, successor.run(0, "bucket sync"), "did not stop cleanly")
}

func TestGroupsWithoutBucketHonorARestore(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, app := newBackup(t)
	groups := ellipticstest.Start(t, 1, 2, 3)
	tool, site := newGroupsSite(t, fake, groups, ""), newGroupsSite(t, fake, groups, "")
	site.configure("bucket: {", "#bucket: {")
	interruptRestore(fake)
	tool.run(cli.StatusIncomplete, "restore s3://images/production --drill")
	fake.Intercept(nil)
	require.ErrorIs(t, site.start(), bucket.ErrUnfinished)
	tool.run(0, "restore s3://images/production --drill")
	site.serve()
	site.requireImage("shop/app:1.0", app, "the app")
	require.Contains(t, site.awaitPushStatus(http.StatusMethodNotAllowed), "--drill")
}

func TestCloneIsToldToUseAnotherPrefix(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	production, clone := newBucketSite(t, fake), newBucketSite(t, fake)
	app := production.serve().image("shop/app", "1.0", "anna", "the app", nil)
	production.run(0, "bucket sync")
	production.stop()
	production.copyDataTo(clone)
	production.serve().image("shop/app", "2.0", "anna", "the next app", nil)
	production.run(0, "bucket sync")

	clone.serve()
	require.NotContains(t, clone.run(cli.StatusProblems, "bucket sync"), "bucket claim")
	production.run(0, "bucket sync") // This round answers the roll call.
	require.NotContains(t, clone.run(cli.StatusProblems, "bucket sync"), "bucket claim")
	require.Contains(t, problemtest.Registry{URL: clone.base}.Await(t, "registry-outdated").Remedy, "another prefix")
	clone.stop()
	clone.configure(fake.Options.URL, fake.Options.URL+"-staging")
	clone.serve()
	clone.awaitPushStatus(http.StatusAccepted)
	clone.run(0, "bucket sync")
	clone.requireImage("shop/app:1.0", app, "the app")
	production.run(0, "bucket sync")
}

func TestEmptyRegistryRefusesTheParentOfABackup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	require.NoError(t, fake.Client(t).Put(t.Context(), "archive/blobs/unrelated", nil))
	production, empty := newBucketSite(t, fake), newRecoveringSite(t, fake)
	nested := fake.Options.URL + "/eu/production"
	production.configure(fake.Options.URL, nested)
	app := production.serve().image("shop/app", "1.0", "anna", "the app", nil)
	production.run(0, "bucket sync")
	production.stop()

	require.ErrorContains(t, empty.start(), `below "eu/production"`)
	empty.configure(fake.Options.URL, nested)
	empty.serve()
	empty.requireImage("shop/app:1.0", app, "the app")
}
