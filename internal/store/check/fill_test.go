package check_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica/replicatest"
)

// server is a node for one group, whose disk can be replaced.
type server struct {
	t       *testing.T
	dir     string
	group   uint32
	address string
	node    *node.Node
}

func (s *server) start() {
	s.t.Helper()
	n, err := node.OpenDir(s.dir, []uint32{s.group}, node.Config{Listen: s.address, Sync: node.SyncNone, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(s.t, err)
	s.node, s.address = n, n.Addr().String()
}

func (s *server) stop() {
	if s.node != nil {
		require.NoError(s.t, s.node.Close())
	}
	s.node = nil
}

func startServers(t *testing.T) (servers []*server) {
	for i := range 3 {
		s := &server{t: t, dir: filepath.Join(t.TempDir(), "data"), group: uint32(i + 1), address: "127.0.0.1:0"}
		s.start()
		t.Cleanup(s.stop)
		servers = append(servers, s)
	}
	return servers
}

// openRegistry opens the store of a registry that keeps some of the servers' groups whole.
func openRegistry(t *testing.T, servers []*server, ids ...uint32) *store.Store {
	var remotes []string
	for _, g := range ids {
		remotes = append(remotes, servers[g-1].node.Remote())
	}
	client, err := elliptics.New(elliptics.Config{Remotes: remotes, CheckTimeout: 50 * time.Millisecond, KnownOnly: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Wait(t.Context(), ids...))
	s, err := store.New(groups.New(client, groups.Options{Groups: ids, Namespace: "test", ContentRequests: 8, OtherRequests: 8}),
		store.Options{Timeout: 2 * time.Second})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	t.Cleanup(check.KeepWhole(s))
	return s
}

// areWhole reports whether registries know that all their groups are whole.
func areWhole(registries ...*store.Store) bool {
	for _, s := range registries {
		all, begun, err := s.Groups().Memories(context.Background())
		if err != nil || !begun {
			return false
		}
		for _, m := range all {
			if !m.Whole {
				return false
			}
		}
	}
	return true
}

const patience, often = 2 * time.Minute, 20 * time.Millisecond

// A group gets an empty disk. Whatever was acknowledged before is read, or an error, also
// while another node is away; and registries fill the disk by themselves.
func TestNewDiskIsFilled(t *testing.T) {
	servers := startServers(t)
	registries := []*store.Store{openRegistry(t, servers, 1, 2, 3), openRegistry(t, servers, 1, 2, 3)}
	ctx := t.Context()
	whole := func() bool { return areWhole(registries...) }
	require.Eventually(t, whole, patience, often)

	const records = 20
	name := func(i int) string { return fmt.Sprintf("tag:r:%d", i) }
	write := func(version string) {
		for i := range records {
			gs := registries[i%2].Groups()
			require.EventuallyWithT(t, func(t *assert.CollectT) {
				assert.NoError(t, gs.WriteRecord(ctx, &format.Record{Name: name(i), State: format.StateFile, Timestamp: gs.Clock.Next(), Inline: []byte(version)}))
			}, patience, often)
		}
	}
	// read returns what both registries find; errors are right, older versions are not.
	read := func() (failed int) {
		for i := range records {
			for _, s := range registries {
				rec, err := s.Groups().ReadRecord(ctx, name(i))
				if err != nil {
					failed++
					continue
				}
				require.NotNil(t, rec, name(i))
				require.Equal(t, "new", string(rec.Inline))
			}
		}
		return failed
	}
	write("old")
	decided, err := registries[0].Groups().Decide(ctx, "ballot:x", []byte("first"))
	require.NoError(t, err)
	servers[2].stop()
	write("new")
	servers[1].stop()
	require.NoError(t, os.RemoveAll(servers[1].dir))
	servers[0].stop()
	servers[1].start()
	servers[2].start()
	require.Eventually(t, func() bool { // no read returns an old version, even before each registry has noticed the new disk
		failed := read()
		for _, s := range registries {
			if _, _, err := s.Groups().Memories(ctx); err == nil {
				return false
			}
		}
		return failed == 2*records
	}, patience, often)
	require.Equal(t, 2*records, read(), "two groups, of which one has nothing and one missed a write")
	_, err = registries[1].Groups().Decide(ctx, "ballot:x", []byte("second"))
	require.Error(t, err)

	servers[0].start()
	require.Eventually(t, func() bool { return read() == 0 }, patience, often)
	require.Eventually(t, whole, patience, often)
	servers[0].stop()
	require.Eventually(t, func() bool { return read() == 0 }, patience, often)
	again, err := registries[1].Groups().Decide(ctx, "ballot:x", []byte("third"))
	require.NoError(t, err)
	require.Equal(t, string(decided), string(again))
	for _, key := range []string{name(0), name(records - 1)} {
		c, err := registries[0].Groups().ReadCopy(ctx, 2, key)
		require.NoError(t, err)
		require.Equal(t, "new", string(c.Record.Inline))
	}
}

// late is the outdated view of a registry: it does not know that another one has noted that the
// groups are whole.
type late struct{ *replicatest.Mem }

func (late) Memory(context.Context, uint32) (replica.Memory, error) { return replica.Memory{}, nil }

func (s late) Recall(ctx context.Context, group uint32) (replica.Memory, error) {
	return s.Mem.Memory(ctx, group)
}

// A registry with an outdated view does not mistake a new disk for a group of a new cluster.
func TestLateRegistryFills(t *testing.T) {
	groups := replicatest.NewMem(1, 2, 3)
	rec := &format.Record{Name: "tag:r:v1", State: format.StateFile, Timestamp: 1}
	require.NoError(t, newStore(t, groups).Groups().WriteRecord(t.Context(), rec))
	for g := range uint32(3) {
		require.NoError(t, groups.Remember(t.Context(), g+1, 0, 3))
	}
	groups.ReplaceDisk(2)
	s, err := store.New(late{groups}, store.Options{Timeout: time.Millisecond})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	c, err := check.NewChecker(s, check.Options{Repair: true, Incomplete: true})
	require.NoError(t, err)
	filled, err := c.Fill(t.Context())
	require.NoError(t, err)
	require.Equal(t, []uint32{2}, filled)
	require.Len(t, groups.Keys(2, ""), 1)
}

// A group that was removed is used again, as docs/groups.md says: with an empty disk. What
// its old one had, and was deleted meanwhile, does not come back.
func TestRemovedGroupReturns(t *testing.T) {
	servers := startServers(t)
	write := func(gs *replica.Groups, version string) {
		for _, name := range []string{"tag:r:moved", "token:revoked"} {
			require.NoError(t, gs.WriteRecord(t.Context(), &format.Record{Name: name, State: format.StateFile, Timestamp: gs.Clock.Next(), Inline: []byte(version)}))
		}
	}
	require.True(t, t.Run("three groups", func(t *testing.T) {
		s := openRegistry(t, servers, 1, 2, 3)
		require.Eventually(t, func() bool { return areWhole(s) }, patience, often)
		write(s.Groups(), "old")
	}))
	require.True(t, t.Run("two groups", func(t *testing.T) {
		gs := openRegistry(t, servers, 1, 2).Groups()
		write(gs, "new")
		require.NoError(t, gs.RemoveEverywhere(t.Context(), format.RecordKey("token:revoked")), "its tombstone is not kept for ever")
	}))
	servers[2].stop()
	require.NoError(t, os.RemoveAll(servers[2].dir))
	servers[2].start()
	s := openRegistry(t, servers, 1, 2, 3)
	require.Eventually(t, func() bool { return areWhole(s) }, patience, often)
	for _, away := range servers[:2] {
		away.stop()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			recs, err := s.Groups().ReadRecords(context.Background(), "tag:r:moved", "token:revoked")
			if assert.NoError(t, err) {
				assert.Equal(t, "new", string(recs[0].Inline))
				assert.Nil(t, recs[1])
			}
		}, patience, often)
		away.start()
		require.Eventually(t, func() bool { return areWhole(s) }, patience, often)
	}
}
