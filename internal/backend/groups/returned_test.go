package groups_test

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// runOnly stops all nodes, and starts the given ones.
func (f *wipeFixture) runOnly(nodes ...int) {
	for _, n := range f.nodes {
		n.stop()
	}
	f.await(0)
	for _, i := range nodes {
		f.nodes[i].start()
		f.direct(i)
	}
}

func TestAddedDiskAnswersFirst(t *testing.T) {
	for name, meanwhile := range map[string]func(*wipeFixture){
		"read":         func(f *wipeFixture) { require.False(f, f.state().InSync) },
		"write":        func(f *wipeFixture) { require.NoError(f, f.write("other", record("other", "text", 200))) },
		"new registry": func(f *wipeFixture) { f.restartRegistry(1); f.markInSync() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startInSync(t, 2, 1)
			f.runOnly(1)
			meanwhile(f)
			f.runOnly(0, 1)
			for range 2 {
				require.True(t, f.state().InSync)
				require.Equal(t, 3, f.state().GroupCount)
				require.Zero(t, f.requireNoneMissing())
				f.restartRegistry(2)
			}

			f.runOnly(1)
			require.Equal(t, keys, f.requireNoneMissing(), "the old disk still has all records")
			f.runOnly(0, 1)
			f.rebalance()
			require.Zero(t, f.requireNoneMissing())
			f.runOnly(1)
			require.Less(t, f.requireNoneMissing(), keys)
		})
	}
}

func TestOldDiskCancelsNoRealLoss(t *testing.T) {
	for name, lose := range map[string]func(*wipeFixture){
		"the new disk is wiped":    func(f *wipeFixture) { f.restart(1, true) },
		"the new disk is replaced": func(f *wipeFixture) { f.replaceDisk(1, 200) },
		"the old disk is wiped":    func(f *wipeFixture) { f.nodes[0].dir = f.TempDir() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startInSync(t, 2, 1)
			f.runOnly(1)
			require.NoError(t, f.write("other", record("other", "text", 200)))
			lose(f)
			require.False(t, f.state().InSync)
			f.runOnly(0, 1)
			require.False(t, f.state().InSync)
		})
	}
}

// Disk 0 does not know that disk 1 has acknowledged a write, so only disk 1 can cancel the loss.
func TestOutdatedDiskCancelsNoLoss(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 3, 1)
	f.runOnly(0, 1)
	require.True(t, f.state().InSync)
	f.runOnly(1)
	require.NoError(t, f.writeChunk(keys))
	for _, disks := range [][]int{{2}, {0, 2}} {
		f.runOnly(disks...)
		require.False(t, f.state().InSync)
	}
	f.runOnly(0, 1, 2)
	require.True(t, f.state().InSync)
}

// Random sets of one old and two new disks answer. While the group counts as in sync, a read may
// fail, but it never misses an acknowledged write.
func TestDisksAnswerInAnyOrder(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "", 1, 4, func(t *testing.T, seed uint64) {
		t.Parallel()
		f := startInSync(t, 3, 1)
		random := rand.New(rand.NewPCG(seed, 0))
		var written []string
		for step := range 6 {
			disks := random.Perm(3)[:1+random.IntN(2)]
			t.Log("disks", disks)
			f.runOnly(disks...)
			if f.state().InSync {
				f.requireNoneMissing()
				for _, key := range written {
					_, err := f.read(key)
					require.False(t, kv.IsNotFound(err), key)
				}
			}
			for i := range 8 * random.IntN(2) {
				key := fmt.Sprint("tag:", step, i)
				if err := f.write(key, record(key, "text", format.Timestamp(200+step))); err != nil {
					require.ErrorIs(t, err, elliptics.ErrNoRoute)
					continue
				}
				written = append(written, key)
			}
		}
	})
}

func TestSingleGroupRunsWithoutItsDisk(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 1, 1)
	f.store = newStore(f.client, groups.Options{Groups: []uint32{1}, Namespace: "TEST", ContentRequests: 8, OtherRequests: 8})
	require.Zero(t, f.requireNoneMissing())
	n := f.nodes[0]
	own := *n
	substitute := func() {
		n.dir = filepath.Join(t.TempDir(), "substitute")
		f.replaceDisk(0, 200)
		require.ErrorContains(t, f.write("other", record("other", "text", 200)), "mount that disk")
		require.Equal(t, keys, f.requireNoneMissing())
	}

	substitute()
	n.dir = own.dir
	n.id = own.id
	f.runOnly(0)
	require.Zero(t, f.requireNoneMissing())
	require.NoError(t, f.write("other", record("other", "text", 300)))

	substitute()
	gone, err := f.store.MarkLost(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, []string{n.remote}, gone)
	require.NoError(t, f.write("other", record("other", "text", 400)))
	f.rebalance()
}

func TestSingleGroupDistrustsAWipedNode(t *testing.T) {
	for _, nodes := range []int{1, 2} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			t.Parallel()
			f := startInSync(t, nodes, nodes)
			startRegistry := func() {
				f.store = newStore(f.client, groups.Options{Groups: []uint32{1}, Namespace: "SINGLE", ContentRequests: 8, OtherRequests: 8})
			}
			mount := func(dir string) {
				f.nodes[0].dir = dir
				f.restart(0, false)
				f.direct(0)
			}
			startRegistry()
			f.rebalance()
			f.populate()
			disk := f.nodes[0].dir

			mount(t.TempDir())
			for range 2 {
				require.Equal(t, keys, f.requireNoneMissing())
				require.ErrorContains(t, f.write("other", record("other", "text", 200)), "mount the node's disk")
				startRegistry()
			}
			mount(disk)
			require.Zero(t, f.requireNoneMissing())

			mount(t.TempDir())
			gone, err := f.store.MarkLost(t.Context(), 1)
			require.NoError(t, err)
			require.Equal(t, []string{f.nodes[0].remote}, gone)
			require.NoError(t, f.write("other", record("other", "text", 300)))
		})
	}
}

func TestGroupIsRebalancedOnlyAfterARestart(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	f := startInSync(t, 3, 2)
	f.store = newStore(f.client, groups.Options{Groups: []uint32{1}, Namespace: "SINGLE", ContentRequests: 8, OtherRequests: 8})
	f.rebalance()
	records, err := store.New(f.store, store.Options{})
	require.NoError(t, err)
	defer records.Close()
	f.runOnly(0)
	for i := range keys {
		require.NoError(t, f.writeChunk(i))
	}
	f.runOnly(0, 1)
	for range 3 { // Every registry rebalances.
		defer check.StartRebalancing(records)()
	}
	require.Eventually(t, func() bool { return f.store.CheckBalanced(t.Context(), 1) == nil }, 3*testTimeout, 100*time.Millisecond)
	found, err := f.scan(false)
	require.NoError(t, err)
	require.Zero(t, found)

	f.runOnly(0, 1, 2)
	found, err = f.scan(false)
	require.NoError(t, err)
	require.Positive(t, found)
	require.False(t, f.store.ScanIsDue(t.Context(), 1))
}
