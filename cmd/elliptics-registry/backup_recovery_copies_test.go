package main

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestOlderDiskIsNotReady(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := clitest.NewBucketSite(t, fake), clitest.NewBucketSite(t, fake)
	p := live.Serve()
	first := p.Image("shop/app", "1.0", "anna", "the first app", nil)
	leak := p.Image("shop/app", "leak", "anna", "a password", nil)
	p.Image("shop/base", "bad", "anna", "a worm", nil)
	token := live.Token("robot:leaked --actions pull")
	live.Run(0, "bucket sync")
	live.Stop()
	live.CopyDataTo(older)
	second := live.Serve().Image("shop/app", "2.0", "anna", "the second app", nil)
	live.Run(0, "block add shop/base:bad --reason INC-17")
	live.Run(0, "token revoke "+token)
	live.Run(0, "purge --yes shop/app@"+string(leak.Digest))
	live.Run(0, "bucket sync")
	live.Stop()

	p = older.Serve()
	// On a slow machine, the comparison with the bucket continues after the start.
	clitest.Await(t, "the comparison", func() bool {
		return older.API().Status("GET", "/readyz") == http.StatusServiceUnavailable
	})
	older.RequireImage("shop/app:1.0", first, "the first app")
	require.Contains(t, older.API().Expect(http.StatusForbidden, "GET", "/v2/shop/base/manifests/bad", nil).Text(), "INC-17")
	older.API().Expect(http.StatusForbidden, "GET", "/v2/shop/app/manifests/leak", nil)
	older.API().Expect(http.StatusNotFound, "GET", "/v2/shop/app/blobs/"+digest.FromString("a password").String(), nil)
	older.AwaitPushStatus(http.StatusMethodNotAllowed)
	require.Contains(t, clitest.Run(t, "mirror", "block", older.Base, "docker.io/app").Message(t), "a registry that accepts changes")
	status := problemtest.Registry{URL: older.Base}
	clitest.Await(t, "the advice", func() bool { return strings.Contains(status.Await(t, "registry-outdated").Remedy, "--restore") })
	status.Rehearse(t, "registry-outdated", func(found problem.Problem) {
		require.Contains(t, found.Remedy, "bucket claim")
		require.Contains(t, older.Run(0, "bucket claim"), "lacks: the images shop/app:2.0\n")
	})
	older.API().Expect(http.StatusOK, "GET", "/readyz", nil)
	older.API().Expect(http.StatusNotFound, "GET", "/v2/shop/app/manifests/leak", nil)
	require.NotContains(t, older.Run(0, "token list"), "robot:leaked")
	fixed := p.Image("shop/app", "1.0", "anna", "the fixed app", nil)
	status.Rehearse(t, "backup-left-behind", func(found problem.Problem) {
		older.Run(0, regexp.MustCompile(`"(import [^"]+)"`).FindStringSubmatch(found.Remedy)[1])
	})
	older.RequireImage("shop/app:2.0", second, "the second app")
	older.RequireImage("shop/app:1.0", fixed, "the fixed app")
	older.API().Expect(http.StatusNotFound, "GET", "/v2/shop/app/manifests/leak", nil)
}

// loginStatus returns the HTTP status of a request with a token.
func loginStatus(s *clitest.Site, token string) int {
	return registrytest.New(s.T, s.Base).As("robot", token).Do(http.MethodGet, "/v2/", nil).StatusCode
}

func TestOlderDiskLosesNoDecision(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older, next := clitest.NewBucketSite(t, fake), clitest.NewBucketSite(t, fake), newRecoveringSite(t, fake)
	leak := live.Serve().Image("shop/app", "leak", "anna", "a password", nil)
	revokedLater, revokedOnDisk, kept := live.Token("robot:later --actions pull"), live.Token("robot:disk --actions pull"), live.Token("robot:kept --actions pull")
	live.Run(0, "bucket sync")
	live.Stop()
	live.CopyDataTo(older)
	live.Run(0, "token revoke "+revokedLater)
	live.Run(0, "bucket sync")

	older.Run(0, "token revoke "+revokedOnDisk)
	older.Run(0, "purge --yes shop/app@"+string(leak.Digest))
	advice := older.Run(cli.StatusProblems, "bucket sync")
	commands := regexp.MustCompile(`"((?:token revoke|purge --yes) [^"]+)"`).FindAllStringSubmatch(advice, -1)
	require.Len(t, commands, 2, advice)

	users := filetest.Write(t, filepath.Join(older.Dir, "htpasswd"), clitest.UsersWith(t, "secret", "anna"))
	older.Configure("bucket: {", "auth: {htpasswd: {realm: r, path: "+users+"}}\nbucket: {")
	older.Serve()
	clitest.Await(t, "the refusal", func() bool { return loginStatus(older, revokedLater) == http.StatusUnauthorized })
	require.Equal(t, http.StatusOK, loginStatus(older, kept))
	older.Stop()

	next.Serve() // This fails if the older disk has opened a second branch.
	for _, command := range commands {
		next.Run(0, command[1])
	}
	next.API().Expect(http.StatusNotFound, "GET", "/v2/shop/app/manifests/leak", nil)
	require.Equal(t, []string{"robot:kept"}, regexp.MustCompile(`robot:\w+`).FindAllString(next.Run(0, "token list"), -1))
}

func TestGoingBackNamesLaterTokens(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	live := clitest.NewBucketSite(t, fake)
	live.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	live.Run(0, "token create --for robot:ci --actions pull")
	time.Sleep(time.Second) // A token records only the second of its creation.
	var earlier bucket.Status
	live.JSON(0, "bucket sync", &earlier)
	live.Stop()
	live.Run(0, "token create --for robot:intruder --actions pull")
	live.Run(0, "bucket sync")

	out := clitest.NewBucketSite(t, fake).Run(0, "restore s3://images/production --drill --tokens --snapshot "+earlier.Snapshot)
	require.Contains(t, out, "of robot:intruder was created after the snapshot")
	require.NotContains(t, out, "robot:ci")
}

func TestStagingCopyDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	production, staging := newRecoveringSite(t, fake), newRecoveringSite(t, fake)
	app := production.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	production.Run(0, "bucket sync")

	_, started := staging.StartInBackground()
	require.Eventually(t, func() bool {
		h, err := layout.New(fake.Client(t)).History(t.Context())
		return len(started) > 0 || (err == nil && len(h.RollCalls) > 0)
	}, clitest.WaitTimeout, 20*time.Millisecond)
	production.Run(0, "bucket sync") // This saves the wait for the next round.
	require.ErrorIs(t, <-started, bucket.ErrOwnerRuns)
	production.AwaitPushStatus(http.StatusAccepted)
	production.Stop()
	require.ErrorIs(t, staging.Start(), bucket.ErrOwnerRuns)

	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "roll-call") {
			t.Error("a recovery asks for an owner that has stopped in order")
		}
		return false
	})
	successor := newRecoveringSite(t, fake)
	successor.Serve()
	successor.RequireImage("shop/app:1.0", app, "the app")
	require.NotContains(t, successor.Run(0, "bucket sync"), "did not stop cleanly")
}

func TestGroupsWithoutBucketHonorARestore(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, app := newBackup(t)
	groups := ellipticstest.Start(t, 1, 2, 3)
	tool, site := newGroupsSite(t, fake, groups, ""), newGroupsSite(t, fake, groups, "")
	site.Configure("bucket: {", "#bucket: {")
	interruptRestore(fake)
	tool.Run(cli.StatusIncomplete, "restore s3://images/production --drill")
	fake.Intercept(nil)
	require.ErrorIs(t, site.Start(), bucket.ErrUnfinished)
	tool.Run(0, "restore s3://images/production --drill")
	site.Serve()
	site.RequireImage("shop/app:1.0", app, "the app")
	require.Contains(t, site.AwaitPushStatus(http.StatusMethodNotAllowed), "--drill")
}

func TestCloneIsToldToUseAnotherPrefix(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	production, clone := clitest.NewBucketSite(t, fake), clitest.NewBucketSite(t, fake)
	app := production.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	production.Run(0, "bucket sync")
	production.Stop()
	production.CopyDataTo(clone)
	production.Serve().Image("shop/app", "2.0", "anna", "the next app", nil)
	production.Run(0, "bucket sync")

	clone.Serve()
	require.NotContains(t, clone.Run(cli.StatusProblems, "bucket sync"), "bucket claim")
	production.Run(0, "bucket sync") // This round answers the roll call.
	require.NotContains(t, clone.Run(cli.StatusProblems, "bucket sync"), "bucket claim")
	require.Contains(t, problemtest.Registry{URL: clone.Base}.Await(t, "registry-outdated").Remedy, "another prefix")
	clone.Stop()
	clone.Configure(fake.Options.URL, fake.Options.URL+"-staging")
	clone.Serve()
	clone.AwaitPushStatus(http.StatusAccepted)
	clone.Run(0, "bucket sync")
	clone.RequireImage("shop/app:1.0", app, "the app")
	production.Run(0, "bucket sync")
}

func TestEmptyRegistryRefusesTheParentOfABackup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	require.NoError(t, fake.Client(t).Put(t.Context(), "archive/blobs/unrelated", nil))
	production, empty := clitest.NewBucketSite(t, fake), newRecoveringSite(t, fake)
	nested := fake.Options.URL + "/eu/production"
	production.Configure(fake.Options.URL, nested)
	app := production.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	production.Run(0, "bucket sync")
	production.Stop()

	require.ErrorContains(t, empty.Start(), `below "eu/production"`)
	empty.Configure(fake.Options.URL, nested)
	empty.Serve()
	empty.RequireImage("shop/app:1.0", app, "the app")
}
