package server_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Group 2 may have the only copy of a write, so the backfill of group 1 cannot finish while group 2
// cannot list its records. The status must say so, instead of only advising patience.
func TestStatusExplainsAFailingBackfill(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	settings := configFile{elliptics: onCluster(c, 1, 2, 3)}.load(t)
	markInSync(t, c, settings, 2, 3)
	// Without a listing, group 1 does not count as freshly wiped, so its backfill starts at once.
	c.Fail(0, wire.CmdIterator, -1, node.Fault{Status: kv.ErrTorn})
	c.Fail(1, wire.CmdIterator, -1, node.Fault{Status: kv.ErrTorn})
	status := run(t, settings, server.WithoutGracePeriods).status()
	requireSoon(t, func() bool {
		remedy := status.Await(t, "storage-backfilling").Remedy
		return strings.Contains(remedy, "group 2 cannot list its records") && strings.Contains(remedy, "scrub --accept-loss")
	}, "the remedy names the cause")
}

func TestMissedWritesAreANoticeUntilAScrub(t *testing.T) {
	t.Parallel()
	groups := ellipticstest.Start(t, 1, 2, 3)
	file := configFile{elliptics: onCluster(groups, 1, 2, 3) + "catchuprate: off\n"}
	writer := file.start(t)
	pushImage(t, writer.url, "", "app", "1")
	fault := groups.Fail(2, wire.CmdWrite, -1, node.Fault{Status: wire.ErrAgain})
	pushImage(t, writer.url, "", "app", "2")
	writer.stop()
	fault.Stop()

	r := file.start(t)
	_, err := fsck.Scrub(t.Context(), r.Storage(), fsck.Options{DryRun: true})
	require.NoError(t, err)
	awaitNotice(t, r.status(), "storage-writes-missed", "Group 3")
	r.status().Rehearse(t, "storage-writes-missed", func(problem.Problem) {
		_, err := fsck.Scrub(t.Context(), r.Storage(), fsck.Options{})
		require.NoError(t, err)
	})
}

func TestDamageInOneGroupIsAProblemUntilARepair(t *testing.T) {
	t.Parallel()
	groups := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{elliptics: onCluster(groups, 1, 2, 3) + "catchuprate: off\n"}.start(t)
	pushImage(t, r.url, "", "app", "1")
	records := r.Storage().Store()
	garbage := kv.Write{Data: [][]byte{[]byte("garbage")}, Timestamp: records.Now(), Flags: format.FlagsList, Append: true}
	require.NoError(t, records.Groups().Store.Write(t.Context(), 2, db.TagsList("app"), garbage))
	requireSoon(t, func() bool { // A read need not wait for group 2.
		as(t, "").Expect(200, "GET", r.url+"/v2/app/tags/list", nil)
		damaged, err := records.DamagedGroups(t.Context())
		return err == nil && len(damaged) > 0
	}, "no read has found the damage")
	r.status().Rehearse(t, "storage-replicas-damaged", func(p problem.Problem) {
		require.Regexp(t, "Group 2.*does not heal.*catchuprate is off", p.Cause)
		require.Contains(t, p.Remedy, `"repair"`)
		require.Contains(t, p.Remedy, "restart that group's server")
		_, err := fsck.Repair(t.Context(), r.Storage(), fsck.Options{})
		require.NoError(t, err)
	})
}

func TestAddedNodeIsANoticeUntilAMerge(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	nodes := ellipticstest.Start(t, 1, 1)
	nodes.Stop(1)
	r := configFile{elliptics: onCluster(nodes, 1)}.start(t)
	merge := func(problem.Problem) {
		_, err := fsck.Merge(t.Context(), r.Storage(), fsck.Options{})
		require.NoError(t, err)
	}
	pushImage(t, r.url, "", "app", "1")
	merge(problem.Problem{})
	nodes.Restart(1)
	awaitNotice(t, r.status(), "storage-merge-pending", "group 1")
	r.status().Rehearse(t, "storage-merge-pending", merge)
}
