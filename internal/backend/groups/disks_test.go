package groups_test

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// replaceDisk restarts a node at its old address, with an empty disk and a new id.
func (f *wipeFixture) replaceDisk(i int, id byte) {
	f.nodes[i].id = id
	f.restart(i, true)
	f.direct(i)
}

// requireNoneMissing checks that no record of populate is reported as missing, and returns the
// number of records that cannot be read.
func (f *wipeFixture) requireNoneMissing() (refused int) {
	f.Helper()
	for i := range keys {
		_, err := f.read(fmt.Sprint("blob:", i))
		require.False(f, kv.IsNotFound(err), "blob:%d", i)
		if err != nil {
			refused++
		}
	}
	return refused
}

// The write logs the id of the new disk under the address of the old one.
func TestKeysOfReplacedDiskAreNotMissing(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 2, 2)
	f.replaceDisk(1, 200)
	refused := f.requireNoneMissing()
	require.Less(t, refused, keys, "the keys of the other disk can be read")
	require.NoError(t, f.writeChunk(keys))
	require.Equal(t, refused, f.requireNoneMissing())
	f.restartRegistry(2)
	require.Equal(t, refused, f.requireNoneMissing())
}

// A node runs without its disk for a while. When the disk returns, it may lack acknowledged writes,
// so the group must wait for a backfill, but not for the substitute disk.
func TestOwnDiskIsMountedAgain(t *testing.T) {
	longtest.Skip(t)
	for _, backfilled := range []bool{false, true} {
		t.Run(fmt.Sprint("substitute was backfilled: ", backfilled), func(t *testing.T) {
			t.Parallel()
			f := startInSync(t, 1, 1)
			n := f.nodes[0]
			own := *n
			n.dir = filepath.Join(t.TempDir(), "substitute")
			f.replaceDisk(0, 200)
			require.NoError(t, f.write("other", record("other", "text", 200)))
			if backfilled {
				f.markInSync()
			}
			before := f.state()

			n.dir, n.id = own.dir, own.id
			f.restart(0, false)
			f.direct(0)
			for range 2 {
				state := f.state()
				require.False(t, state.InSync)
				require.Greater(t, state.LostAt, before.LostAt)
				require.Equal(t, 3, state.GroupCount)
				require.Zero(t, f.requireNoneMissing())
				require.NoError(t, f.write("other", record("other", "text", 300)))
				f.restartRegistry(1)
			}
			f.markInSync()
			require.NoError(t, f.store.CheckBalanced(t.Context(), 1))
		})
	}
}

// The old disk still had records when a new disk appeared at the address of the leaving node.
func TestDiskOfLeavingNodeIsReplaced(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 2, 2)
	require.NoError(t, f.store.Leave(t.Context(), 1, f.nodes[1].remote))
	require.Zero(t, f.requireNoneMissing())
	f.replaceDisk(1, 200)
	require.Positive(t, f.requireNoneMissing())
	require.ErrorContains(t, f.store.CheckBalanced(t.Context(), 1), "is running with a different disk")
}

// Each server has two disks with different ids, and mounts one or the other at random. A read may
// fail, but it never reports an acknowledged key as missing or returns an older version.
func TestDisksAreSwapped(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "", 1, 4, func(t *testing.T, seed uint64) {
		t.Parallel()
		const servers = 3
		f := startInSync(t, servers, servers)
		c := &churn{fixture: f.fixture, random: rand.New(rand.NewPCG(seed, 0)), now: 100, keys: make(map[string]*writes)}
		var spares []diskNode
		for i, n := range f.nodes {
			spares = append(spares, diskNode{dir: filepath.Join(t.TempDir(), "spare"), id: n.id + byte(1+i+servers*c.random.IntN(20))})
		}
		const tags = 24
		for i := range tags {
			key := fmt.Sprint("tag:", i)
			c.keys[key] = &writes{maybe: make(map[format.Timestamp]bool)}
			c.swap(key)
		}
		for range 8 {
			// Server 0 keeps its disk, so the topology log survives.
			i := 1 + c.random.IntN(servers-1)
			n, spare := f.nodes[i], &spares[i]
			n.dir, n.id, spare.dir, spare.id = spare.dir, spare.id, n.dir, n.id
			c.steps = append(c.steps, fmt.Sprintf("server %d mounts disk %d", i, n.id))
			f.restart(i, false)
			f.direct(i)
			if c.random.IntN(3) == 0 {
				c.steps = append(c.steps, "new registry")
				f.restartRegistry(servers)
			}
			for i := range tags {
				key := fmt.Sprint("tag:", i)
				if c.random.IntN(4) == 0 {
					c.swap(key)
				}
				c.check(key)
			}
		}
	})
}
