package main

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
)

// newGroupsSite is like newBucketSite for a registry on three Elliptics groups.
func newGroupsSite(t *testing.T, s *s3test.Server, groups *ellipticstest.Cluster, bucketKeys string) *bucketSite {
	site := newBucketSite(t, s)
	site.configure("embedded: "+site.dir+"/data, sync: none", nodesOf(groups)+", groups: [1, 2, 3]")
	site.configure("bucket: {", "bucket: {"+bucketKeys)
	return site
}

func TestGroupsRecoverIntoNewGroups(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, groups := s3test.NewServer(t), ellipticstest.Start(t, 1, 2, 3)
	require.ErrorContains(t, newGroupsSite(t, fake, groups, "local: 16MiB, ").start(), "bucket.local")
	leader, other := newGroupsSite(t, fake, groups, ""), newGroupsSite(t, fake, groups, "")
	first := leader.serve().image("shop/app", "1.0", "anna", "the first app", nil)
	leader.run(0, "bucket sync")
	leader.run(0, "token create --for robot:ci")

	// The second registry takes over the lease, and backs up its last push without one group.
	p := other.serve()
	leader.stop()
	groups.Stop(2)
	second := p.image("shop/app", "2.0", "anna", "the second app", nil)
	other.stop()
	groups.Stop(0)
	groups.Stop(1)

	site := newGroupsSite(t, fake, ellipticstest.Start(t, 1, 2, 3), "")
	require.ErrorContains(t, site.start(), `run "restore s3://images/production --claim --tokens"`)
	site.run(0, "restore s3://images/production --claim --tokens")
	require.Contains(t, site.run(cli.StatusUsage, "restore s3://images/production --claim"), "already holds a registry")
	site.serve()
	site.requireImage("shop/app:1.0", first, "the first app")
	site.requireImage("shop/app:2.0", second, "the second app")
	require.Contains(t, site.run(0, "token list"), "robot:ci")
	site.awaitPushStatus(http.StatusAccepted)
	var status bucket.Status
	site.json(0, "bucket sync", &status)
	require.Empty(t, status.SupersededBranches)
	site.run(0, "fsck")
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
	client, started := site.startInBackground()
	require.Eventually(t, func() bool {
		body := client.api().Do("GET", "/readyz", nil).Text()
		return strings.Contains(body, "waits for its Elliptics groups")
	}, waitTimeout, 100*time.Millisecond)
	groups.Restart(0)
	groups.Restart(1)
	require.ErrorContains(t, <-started, "already holds a backup")
}

// interruptRestore makes a restore fail after it has read blobs.
func interruptRestore(fake *s3test.Server) {
	var blobWasRead atomic.Bool
	refuseIf(fake, http.StatusForbidden, func(r *http.Request) bool {
		blobWasRead.CompareAndSwap(false, isBlobRequest(r, http.MethodGet))
		return blobWasRead.Load() && strings.HasSuffix(r.URL.Path, "registry.json")
	})
}

func TestGroupsDoNotServeAnUnfinishedRestore(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, app := newBackup(t)
	site := newGroupsSite(t, fake, ellipticstest.Start(t, 1, 2, 3), "")
	interruptRestore(fake)
	site.run(cli.StatusIncomplete, "restore s3://images/production --claim")
	fake.Intercept(nil)
	require.ErrorIs(t, site.start(), bucket.ErrUnfinished)
	site.run(0, "restore s3://images/production --claim")
	site.serve()
	site.requireImage("shop/app:1.0", app, "the app")
}
