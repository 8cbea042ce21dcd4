package check_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	// The tests with servers mostly wait. A -parallel flag on the command line overrides this.
	_ = flag.Set("test.parallel", "4")
	m.Run()
}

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
	n, err := node.OpenDir(s.dir, []uint32{s.group}, node.Config{Listen: s.address, Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(s.t, err)
	s.node = n
}

func (s *server) stop() {
	if s.node != nil {
		require.NoError(s.t, s.node.Close())
	}
	s.node = nil
}

// wipe removes the records of a stopped server, and keeps the IDs that give the server its place on
// the ring.
func (s *server) wipe() {
	file := filepath.Join(s.dir, fmt.Sprint("group-", s.group), "ids")
	ids, err := os.ReadFile(file)
	require.NoError(s.t, err)
	require.NoError(s.t, os.RemoveAll(s.dir))
	s.setIDs(ids)
}

func (s *server) setIDs(ids []byte) {
	dir := filepath.Join(s.dir, fmt.Sprint("group-", s.group))
	require.NoError(s.t, os.MkdirAll(dir, 0o700))
	require.NoError(s.t, os.WriteFile(filepath.Join(dir, "ids"), ids, 0o600))
}

// startServers starts one server for each of the groups 1, 2 and 3. It then starts a second server
// for each group that the caller passes. The two servers of such a group own equal shares of the
// keys.
func startServers(t *testing.T, shared ...uint32) (servers []*server) {
	for i, g := range append([]uint32{1, 2, 3}, shared...) {
		s := &server{t: t, dir: filepath.Join(t.TempDir(), "data"), group: g, address: porttest.Address(t)}
		if slices.Contains(shared, g) {
			id := wire.ID{byte(min(i/3, 1) * 128), 1}
			s.setIDs(id[:])
		}
		s.start()
		t.Cleanup(s.stop)
		servers = append(servers, s)
	}
	return servers
}

// openRegistry opens a store on the given groups, and backfills them as a registry does.
func openRegistry(t *testing.T, servers []*server, ids ...uint32) *store.Records {
	s := openStore(t, servers, ids...)
	t.Cleanup(check.StartBackfillEvery(s, 100*time.Millisecond))
	return s
}

// openStore opens a store on the given groups, as a command does.
func openStore(t *testing.T, servers []*server, ids ...uint32) *store.Records {
	var remotes []string
	for _, s := range servers {
		if slices.Contains(ids, s.group) {
			remotes = append(remotes, s.address)
		}
	}
	client, err := elliptics.New(elliptics.Config{Remotes: remotes, CheckTimeout: 50 * time.Millisecond, WaitTimeout: waitTimeout, KnownOnly: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Settle(t.Context()))
	s, err := store.New(groups.New(client, groups.Options{Groups: ids, Namespace: "test", ContentRequests: 8, OtherRequests: 8}),
		store.Options{Timeout: 2 * time.Second})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// areInSync reports whether the registries know that all their groups are in sync, and that each
// group has recorded the number of groups.
func areInSync(registries ...*store.Records) bool {
	for _, s := range registries {
		all, err := s.Groups().SyncStates(context.Background())
		if err != nil {
			return false
		}
		for _, m := range all {
			if !m.InSync || m.GroupCount != len(all) {
				return false
			}
		}
	}
	return true
}

const waitTimeout, pollInterval = 2 * time.Minute, 20 * time.Millisecond

// retry repeats a write until it succeeds. The stores of openRegistry have a short Timeout, because
// a backfill waits that long, so a write can time out on a busy machine.
func retry(t *testing.T, write func() error) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) { assert.NoError(t, write()) }, waitTimeout, pollInterval)
}

// writeRecord writes a new version of a record.
func writeRecord(t *testing.T, gs *quorum.Groups, name, text string) {
	t.Helper()
	retry(t, func() error {
		return gs.WriteRecord(t.Context(), &format.Record{Name: name, State: format.StateLive, Timestamp: gs.Clock.Next(), Inline: []byte(text)})
	})
}

// decide proposes a value for the key "ballot:x", and returns the decided value.
func decide(t *testing.T, gs *quorum.Groups, value string) string {
	t.Helper()
	var decided []byte
	retry(t, func() (err error) {
		decided, err = gs.Decide(t.Context(), "ballot:x", []byte(value))
		return err
	})
	return string(decided)
}

// A node gets a new disk. Reads return the acknowledged version or fail, even while another node is
// down, and the registries backfill the disk automatically.
func TestNewDiskIsBackfilled(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	servers := startServers(t)
	registries := []*store.Records{openRegistry(t, servers, 1, 2, 3), openRegistry(t, servers, 1, 2, 3)}
	ctx := t.Context()
	inSync := func() bool { return areInSync(registries...) }
	require.Eventually(t, inSync, waitTimeout, pollInterval)

	const records = 20
	name := func(i int) string { return fmt.Sprintf("tag:r:%d", i) }
	write := func(version string) {
		for i := range records {
			writeRecord(t, registries[i%2].Groups(), name(i), version)
		}
	}
	// read reads all records through both registries, and returns the number of reads that failed.
	// It fails the test if a read returns an outdated version.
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
	require.Equal(t, "first", decide(t, registries[0].Groups(), "first"))
	servers[2].stop()
	write("new")
	servers[1].stop()
	require.NoError(t, os.RemoveAll(servers[1].dir))
	servers[0].stop()
	servers[1].start()
	servers[2].start()
	require.Eventually(t, func() bool { // no read returns an old version, even before the registries notice the new disk
		failed := read()
		for _, s := range registries {
			if _, err := s.Groups().SyncStates(ctx); err == nil {
				return false
			}
		}
		return failed == 2*records
	}, waitTimeout, pollInterval)
	require.Equal(t, 2*records, read(), "two groups, of which one has nothing and one missed a write")
	_, err := registries[1].Groups().Decide(ctx, "ballot:x", []byte("second"))
	require.Error(t, err)

	servers[0].start()
	require.Eventually(t, func() bool { return read() == 0 }, waitTimeout, pollInterval)
	require.Eventually(t, inSync, waitTimeout, pollInterval)
	servers[0].stop()
	require.Eventually(t, func() bool { return read() == 0 }, waitTimeout, pollInterval)
	require.Equal(t, "first", decide(t, registries[1].Groups(), "third"))
	for _, key := range []string{name(0), name(records - 1)} {
		c, err := registries[0].Groups().ReadCopy(ctx, 2, key)
		require.NoError(t, err)
		require.Equal(t, "new", string(c.Record.Inline))
	}
}

// Group 3 misses some writes. Then a server of group 1 loses its records, but keeps its place on
// the ring. Reads must now either fail or return the acknowledged version, and the wiped server
// must be backfilled automatically. Group 2 has the only copies of some records, so the backfill
// must wait while a server of group 2 is down.
func TestWipedServerIsBackfilled(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	servers := startServers(t, 1, 2)
	s := openRegistry(t, servers, 1, 2, 3)
	gs := s.Groups()
	inSync := func() bool { return areInSync(s) }
	require.Eventually(t, inSync, waitTimeout, pollInterval)
	const records = 20
	name := func(i int) string { return fmt.Sprintf("tag:r:%d", i) }
	failedReads := func() (failed int) {
		for i := range records {
			if rec, err := gs.ReadRecord(t.Context(), name(i)); err != nil {
				failed++
			} else {
				assert.NotNil(t, rec, name(i))
			}
		}
		return failed
	}
	servers[2].stop()
	for i := range records {
		writeRecord(t, gs, name(i), "")
	}
	servers[1].stop()
	servers[0].stop()
	servers[0].wipe()
	servers[0].start()
	servers[2].start()

	once, err := store.New(gs.Store, store.Options{Timeout: time.Millisecond})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, once.Close()) })
	c := check.NewChecker(once, check.Options{Repair: true, Incomplete: true})
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		_, err := c.Backfill(context.Background())
		assert.ErrorContains(t, err, servers[1].address+":2 is unreachable and may have data")
	}, waitTimeout, pollInterval)
	require.Positive(t, failedReads())

	servers[1].start()
	require.Eventually(t, inSync, waitTimeout, pollInterval)
	servers[1].stop()
	servers[4].stop()
	require.Eventually(t, func() bool { return failedReads() == 0 }, waitTimeout, pollInterval)
}

// Readers learn from the sync state of any group how many groups must be in sync. If the first
// marking of a store is interrupted, the next backfill must therefore complete it. Otherwise a
// reader would trust a wiped group while the only marked group is down.
func TestInterruptedMarkingIsCompleted(t *testing.T) {
	const marks = 2 * 3 // two phases for three groups
	for failing := range int32(marks) {
		groups := kvtest.NewMem(1, 2, 3)
		var attempts atomic.Int32
		groups.SetFaults(func(_ uint32, op, _ string) (before, after error) {
			if op == "mark in sync" && attempts.Add(1) == failing+1 {
				return kvtest.ErrDown, nil
			}
			return nil, nil
		}, nil)
		c := check.NewChecker(newStore(t, groups), check.Options{Repair: true, Incomplete: true})
		_, err := c.Backfill(t.Context())
		require.ErrorIs(t, err, kvtest.ErrDown)
		_, err = c.Backfill(t.Context())
		require.NoError(t, err)
		for _, g := range groups.Groups() {
			state, err := groups.SyncState(t.Context(), g)
			require.NoError(t, err)
			require.Equal(t, kv.SyncState{InSync: true, GroupCount: 3}, state, "group %d after mark %d failed", g, failing)
		}
	}
}

// A backfill must not succeed if the group from which it copies is wiped during the backfill.
func TestSourceIsWipedDuringBackfill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		for g := range uint32(3) {
			require.NoError(t, groups.MarkInSync(t.Context(), g+1, 0, 3))
		}
		groups.ReplaceDisk(1)
		c := check.NewChecker(newStore(t, &wipedAtScan{Mem: groups}), check.Options{Repair: true, Incomplete: true})
		_, err := c.Backfill(t.Context())
		require.ErrorContains(t, err, "group 2 lost records")
		_, err = c.Backfill(t.Context())
		require.ErrorIs(t, err, check.ErrMajorityLost)
	})
}

// wipedAtScan is a store that wipes group 2 just before the first scan.
type wipedAtScan struct {
	*kvtest.Mem
	once sync.Once
}

func (s *wipedAtScan) Scan(ctx context.Context, group uint32, r kv.Range, missing kv.MissingNodes, f func(kv.RecordInfo) error) error {
	s.once.Do(func() { s.ReplaceDisk(2) })
	return s.Mem.Scan(ctx, group, r, missing, f)
}

// staleState is a store that reports outdated sync states. It simulates a registry that does not
// know that another registry has marked the groups as in sync.
type staleState struct{ *kvtest.Mem }

func (staleState) SyncState(context.Context, uint32) (kv.SyncState, error) {
	return kv.SyncState{}, nil
}

func (s staleState) RefreshSyncState(ctx context.Context, group uint32) (kv.SyncState, error) {
	return s.Mem.SyncState(ctx, group)
}

// A group gets a new disk while a registry's cached sync states are outdated. The registry must
// backfill the group, and must not conclude that the whole store is new.
func TestRegistryWithStaleStateBackfills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		rec := &format.Record{Name: "tag:r:v1", State: format.StateLive, Timestamp: 1}
		require.NoError(t, newStore(t, groups).Groups().WriteRecord(t.Context(), rec))
		for g := range uint32(3) {
			require.NoError(t, groups.MarkInSync(t.Context(), g+1, 0, 3))
		}
		groups.ReplaceDisk(2)
		c := check.NewChecker(newStore(t, staleState{groups}), check.Options{Repair: true, Incomplete: true})
		backfilled, err := c.Backfill(t.Context())
		require.NoError(t, err)
		require.Equal(t, []uint32{2}, backfilled)
		require.Len(t, groups.Keys(2, ""), 1)
	})
}

// A group is removed from the configuration, and is later added again with an empty disk, as
// docs/elliptics/groups.md describes. Records that were deleted in the meantime do not come back.
func TestRemovedGroupReturns(t *testing.T) {
	t.Parallel()
	servers := startServers(t)
	write := func(t *testing.T, gs *quorum.Groups, version string) {
		for _, name := range []string{"tag:r:moved", "token:revoked"} {
			writeRecord(t, gs, name, version)
		}
	}
	require.True(t, t.Run("three groups", func(t *testing.T) {
		s := openRegistry(t, servers, 1, 2, 3)
		require.Eventually(t, func() bool { return areInSync(s) }, waitTimeout, pollInterval)
		write(t, s.Groups(), "old")
	}))
	require.True(t, t.Run("two groups", func(t *testing.T) {
		gs := openRegistry(t, servers, 1, 2).Groups()
		write(t, gs, "new")
		require.NoError(t, gs.RemoveEverywhere(t.Context(), format.RecordKey("token:revoked")), "its tombstone is not kept for ever")
	}))
	servers[2].stop()
	require.NoError(t, os.RemoveAll(servers[2].dir))
	servers[2].start()
	s := openRegistry(t, servers, 1, 2, 3)
	require.Eventually(t, func() bool { return areInSync(s) }, waitTimeout, pollInterval)
	for _, stopped := range servers[:2] {
		stopped.stop()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			recs, err := s.Groups().ReadRecords(context.Background(), "tag:r:moved", "token:revoked")
			if assert.NoError(t, err) {
				assert.Equal(t, "new", string(recs[0].Inline))
				assert.Nil(t, recs[1])
			}
		}, waitTimeout, pollInterval)
		stopped.start()
		require.Eventually(t, func() bool { return areInSync(s) }, waitTimeout, pollInterval)
	}
}
