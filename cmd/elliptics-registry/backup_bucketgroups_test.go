package main

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// newGroupsSite is like clitest.NewBucketSite for a registry on three Elliptics groups.
func newGroupsSite(t *testing.T, s *s3test.Server, groups *ellipticstest.Cluster, bucketKeys string) *clitest.Site {
	site := clitest.NewBucketSite(t, s)
	site.Configure("embedded: "+site.Dir+"/data, sync: none", clitest.NodesOf(groups)+", groups: [1, 2, 3]")
	site.Configure("bucket: {", "bucket: {"+bucketKeys)
	return site
}

func TestGroupsRecoverIntoNewGroups(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, groups := s3test.NewServer(t), ellipticstest.Start(t, 1, 2, 3)
	require.ErrorContains(t, newGroupsSite(t, fake, groups, "local: 16MiB, ").Start(), "bucket.local")
	leader, other := newGroupsSite(t, fake, groups, ""), newGroupsSite(t, fake, groups, "")
	first := leader.Serve().Image("shop/app", "1.0", "anna", "the first app", nil)
	leader.Run(0, "bucket sync")
	leader.Run(0, "token create --for robot:ci --actions pull")

	// The second registry takes over the lease, and backs up its last push without one group.
	p := other.Serve()
	leader.Stop()
	groups.Stop(2)
	second := p.Image("shop/app", "2.0", "anna", "the second app", nil)
	other.Stop()
	groups.Stop(0)
	groups.Stop(1)

	site := newGroupsSite(t, fake, ellipticstest.Start(t, 1, 2, 3), "")
	require.ErrorContains(t, site.Start(), `run "restore s3://images/production --claim --tokens"`)
	site.Run(0, "restore s3://images/production --claim --tokens")
	require.Contains(t, site.Run(cli.StatusUsage, "restore s3://images/production --claim"), "already holds a registry")
	site.Serve()
	site.RequireImage("shop/app:1.0", first, "the first app")
	site.RequireImage("shop/app:2.0", second, "the second app")
	require.Contains(t, site.Run(0, "token list"), "robot:ci")
	site.AwaitPushStatus(http.StatusAccepted)
	var status bucket.Status
	site.JSON(0, "bucket sync", &status)
	require.Empty(t, status.SupersededBranches)
	site.Run(0, "fsck")
}

// A registry with a bucket does not start serving while most of its groups are unreachable, because
// these groups may be empty although the bucket holds a backup.
func TestUnreachableGroupsAreCheckedLater(t *testing.T) {
	t.Parallel()
	fake, _ := newBackup(t)
	groups := ellipticstest.Start(t, 1, 2, 3)
	site := newGroupsSite(t, fake, groups, "")
	groups.Stop(0)
	groups.Stop(1)
	client, started := site.StartInBackground()
	require.Eventually(t, func() bool {
		body := client.API().Do("GET", "/readyz", nil).Text()
		return strings.Contains(body, "waits for its Elliptics groups")
	}, clitest.WaitTimeout, 100*time.Millisecond)
	groups.Restart(0)
	groups.Restart(1)
	require.ErrorContains(t, <-started, "already holds a backup")
}

// interruptRestore makes a restore fail after it has read blobs.
func interruptRestore(fake *s3test.Server) {
	var blobWasRead atomic.Bool
	clitest.RefuseIf(fake, http.StatusForbidden, func(r *http.Request) bool {
		blobWasRead.CompareAndSwap(false, clitest.IsBlobRequest(r, http.MethodGet))
		return blobWasRead.Load() && strings.HasSuffix(r.URL.Path, "registry.json")
	})
}

func TestGroupsDoNotServeAnUnfinishedRestore(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, app := newBackup(t)
	site := newGroupsSite(t, fake, ellipticstest.Start(t, 1, 2, 3), "")
	interruptRestore(fake)
	site.Run(cli.StatusIncomplete, "restore s3://images/production --claim")
	fake.Intercept(nil)
	require.ErrorIs(t, site.Start(), bucket.ErrUnfinished)
	site.Run(0, "restore s3://images/production --claim")
	site.Serve()
	site.RequireImage("shop/app:1.0", app, "the app")
}
