package replicated_test

import (
	"bytes"
	"context"
	"crypto/sha512"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(256 << 20) // reusing memory is cheaper than faulting in new pages
	fsync.SkipInTests()
	// Several tests use real time and mostly wait, so let them overlap. A -parallel flag on the
	// command line overrides this.
	_ = flag.Set("test.parallel", "6")
	goleak.VerifyTestMain(m)
}

// machines are the members of a cluster in one process. They call each other directly.
type machines struct {
	t      testing.TB
	voters []uint64
	config replicated.Config // shared by all members
	wraps  []diskWrapper
	mu     sync.Mutex
	all    map[uint64]*machine

	beforeSendChunk atomic.Pointer[func(to uint64)]
	beforeSend      atomic.Pointer[func(*pb.Message)]
	hung            atomic.Uint64 // the member that never answers FetchChunk and Record
}

// diskWrapper injects faults into the disk of a member that is starting.
type diskWrapper func(*node.Node, nodelink.Records) nodelink.Records

type machine struct {
	dir     string
	node    *node.Node
	store   *replicated.KV
	outside *groups.KV // connects to the node, as tools do
	client  *elliptics.Client
}

func newMachines(t testing.TB, n int, wraps ...diskWrapper) *machines {
	return newMachinesWith(t, n, replicated.Config{}, wraps...)
}

// newMachinesWith starts members with the limits and intervals of config.
func newMachinesWith(t testing.TB, n int, config replicated.Config, wraps ...diskWrapper) *machines {
	ms := &machines{t: t, config: config, wraps: wraps, all: map[uint64]*machine{}}
	for i := range n {
		ms.voters = append(ms.voters, uint64(i+1))
	}
	for _, id := range ms.voters {
		ms.start(id, t.TempDir())
	}
	t.Cleanup(func() {
		for _, id := range ms.ids() {
			ms.stop(id)
		}
	})
	return ms
}

// awaitLeader waits until every member has caught up with a leader. Call it before the first write
// of machine.outside: without a leader, the read of the topology log can time out, and that store
// then refuses removals for a moment.
func (ms *machines) awaitLeader() *machines {
	ctx, cancel := context.WithTimeout(ms.t.Context(), 2*time.Minute)
	defer cancel()
	for _, id := range ms.ids() {
		require.NoError(ms.t, ms.store(id).Member().ReadBarrier(ctx))
	}
	return ms
}

func (ms *machines) ids() (ids []uint64) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for id := range ms.all {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// openNode opens a node that has no socket, because a socket would keep the simulated clock from
// advancing. The node does not sync, and reserves no disk space.
func openNode(dir string) (*node.Node, error) {
	return node.Open(node.Config{Sync: node.SyncNone, MinFree: 1, Backends: []node.Backend{{ID: 1, Group: 1, Dir: dir}}})
}

func (ms *machines) start(id uint64, dir string) *machine {
	m := &machine{dir: dir}
	var err error
	m.node, err = openNode(dir)
	require.NoError(ms.t, err)
	m.store, err = replicated.New(m.node, 1, local.Options{Namespace: "TEST", Timeout: 20 * time.Second})
	require.NoError(ms.t, err)
	for _, wrap := range ms.wraps {
		m.store.WrapRecords(func(records nodelink.Records) nodelink.Records { return wrap(m.node, records) })
	}
	cfg := ms.config
	cfg.ID, cfg.Voters, cfg.Peers, cfg.Logger = id, ms.voters, ms, slog.New(slog.DiscardHandler)
	require.NoError(ms.t, m.store.Start(cfg))
	m.client, err = elliptics.New(elliptics.Config{Remotes: []string{m.node.Remote()}, Dial: m.node.Dial, KnownOnly: true, Logger: slog.New(slog.DiscardHandler), WaitTimeout: 20 * time.Second})
	require.NoError(ms.t, err)
	m.outside = groups.New(m.client, groups.Options{Groups: []uint32{1}, Namespace: "TEST", ContentRequests: 64, OtherRequests: 256})
	require.NoError(ms.t, m.client.Wait(ms.t.Context(), 1))
	ms.mu.Lock()
	ms.all[id] = m
	ms.mu.Unlock()
	return m
}

// stop stops a member and returns its data directory.
func (ms *machines) stop(id uint64) string {
	ms.mu.Lock()
	m := ms.all[id]
	delete(ms.all, id)
	ms.mu.Unlock()
	require.NoError(ms.t, m.client.Close())
	m.store.Close()
	require.NoError(ms.t, m.node.Close())
	return m.dir
}

func (ms *machines) store(id uint64) *replicated.KV {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if m := ms.all[id]; m != nil {
		return m.store
	}
	return nil
}

func (ms *machines) Send(msg *pb.Message) {
	if before := ms.beforeSend.Load(); before != nil {
		(*before)(msg)
	}
	if s := ms.store(msg.GetTo()); s != nil {
		s.Member().Receive(msg)
	}
}

func (ms *machines) SendSnapshotPart(ctx context.Context, to uint64, p consensus.SnapshotPart) error {
	if s := ms.store(to); s != nil {
		return s.Member().InstallSnapshotPart(ctx, p)
	}
	return wire.ErrNoRoute
}

func (ms *machines) SendChunk(ctx context.Context, to uint64, id wire.ID, a replicated.Attributes, data io.Reader, size int64) error {
	if before := ms.beforeSendChunk.Load(); before != nil {
		(*before)(to)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(data, b); err != nil {
		return err
	}
	if s := ms.store(to); s != nil {
		return s.StoreChunk(ctx, id, replicated.Chunk{Attributes: a, Data: b})
	}
	return wire.ErrNoRoute
}

func (ms *machines) FetchChunk(ctx context.Context, from uint64, id wire.ID) (c replicated.Chunk, err error) {
	if from == ms.hung.Load() {
		<-ctx.Done()
		return c, ctx.Err()
	}
	if s := ms.store(from); s != nil {
		return s.LocalChunk(ctx, id)
	}
	return c, wire.ErrNoRoute
}

func (ms *machines) Record(ctx context.Context, from uint64, id wire.ID) (r consensus.Record, index uint64, err error) {
	if from == ms.hung.Load() {
		<-ctx.Done()
		return r, 0, ctx.Err()
	}
	if s := ms.store(from); s != nil {
		return s.Record(ctx, id)
	}
	return r, 0, wire.ErrNoRoute
}

func (ms *machines) List(ctx context.Context, from uint64, first wire.ID) ([]wire.ID, bool, error) {
	if s := ms.store(from); s != nil {
		return s.List(ctx, first)
	}
	return nil, false, wire.ErrNoRoute
}

func (ms *machines) Missed(_ context.Context, to uint64) error {
	if s := ms.store(to); s != nil {
		s.Backfill()
		return nil
	}
	return wire.ErrNoRoute
}

// The clients of all members, and the tools that connect to the members' nodes, all see the changes
// in the same order.
func TestOneOrderOnAllMachines(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	ms := newMachines(t, 3).awaitLeader()
	var stores []kv.Store
	for _, id := range ms.ids() {
		stores = append(stores, ms.all[id].store, ms.all[id].outside)
	}
	kvtest.CheckLinearizable(t, 40, func(int) bool { return false }, stores...)
}

// The topology log of package groups describes the Elliptics node of one member, so it is not
// replicated. On another member, that log would name an unreachable node, which would block garbage
// collection.
func TestTopologyLogIsNotReplicated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		id := wire.ID{1}
		require.NoError(t, ms.store(1).StoreChunk(t.Context(), id, replicated.Chunk{Attributes: replicated.Attributes{Flags: format.FlagsRoutes}, Data: []byte("node 1")}))
		_, err := ms.store(1).LocalChunk(t.Context(), id)
		require.ErrorIs(t, err, wire.ErrNotFound)
	})
}

func chunk(i int) (key string, w kv.Write) {
	id := format.ContentID{byte(i), byte(i >> 8), 1}
	data := bytes.Repeat([]byte(fmt.Sprint(i, " ")), 1+i*100)
	header := make([]byte, format.ChunkDataAt(len(data)))
	format.SealChunk(header, id, id, 0, "", data)
	return format.ChunkKey(id, 0), kv.Write{Data: [][]byte{append(header, data...)}, Timestamp: 5, Flags: format.FlagsChunk}
}

func requireChunk(t *testing.T, s kv.Store, i int) {
	t.Helper()
	key, w := chunk(i)
	v, err := s.Read(t.Context(), 1, key, 0, 0)
	require.NoError(t, err, "chunk %d", i)
	require.True(t, bytes.Equal(w.Data[0], v.Data), "chunk %d", i)
	v.Release()
}

// A member that was stopped backfills the chunks that it missed, and drops the chunks that were
// removed meanwhile.
func TestMachineReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		ctx := t.Context()
		write := func(id uint64, i int) {
			key, w := chunk(i)
			require.NoError(t, ms.store(id).Write(ctx, 1, key, w))
			require.NoError(t, ms.store(id).Write(ctx, 1, fmt.Sprint("file:", i), kv.Write{Data: w.Data, Timestamp: 5, Flags: format.FlagsFile}))
		}
		const chunks = 40
		for i := range chunks {
			write(uint64(i%3+1), i)
		}
		dir := ms.stop(3)
		for i := chunks; i < 2*chunks; i++ {
			write(uint64(i%2+1), i)
		}
		for i := range chunks / 2 {
			key, _ := chunk(i)
			require.NoError(t, ms.store(1).Remove(ctx, 1, key))
		}
		back := ms.start(3, dir)
		// The chunk must be readable even before the backfill has finished.
		requireChunk(t, back.store, chunks)
		require.Eventually(t, back.store.InSync, time.Minute, 10*time.Millisecond)
		ms.stop(1)
		ms.stop(2)
		ids, _, err := back.store.List(ctx, wire.ID{})
		require.NoError(t, err)
		require.Len(t, ids, 2*chunks-chunks/2)
		for i := range 2 * chunks {
			key, w := chunk(i)
			c, err := back.store.LocalChunk(ctx, back.store.ID(key))
			if i < chunks/2 {
				require.ErrorIs(t, err, wire.ErrNotFound)
				continue
			}
			require.NoError(t, err)
			require.True(t, bytes.Equal(w.Data[0], c.Data), "chunk %d", i)
		}
	})
}

// current refers to a member by its ID, so that calls reach the member's current store even after a
// restart.
type current struct {
	kv.KeysOnly
	ms *machines
	id uint64
}

func (c current) Groups() []uint32 { return []uint32{1} }

func (c current) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v kv.Value, err error) {
	err = kvtest.ErrUnavailable
	if s := c.ms.store(c.id); s != nil {
		v, err = s.Read(ctx, group, key, offset, size)
	}
	return v, err
}

func (c current) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if s := c.ms.store(c.id); s != nil {
		return s.Write(ctx, group, key, w)
	}
	return kvtest.ErrUnavailable
}

func (c current) Remove(ctx context.Context, group uint32, key string) error {
	if s := c.ms.store(c.id); s != nil {
		return s.Remove(ctx, group, key)
	}
	return kvtest.ErrUnavailable
}

// The history stays linearizable while the members, including the leader, restart in turn.
func TestOneOrderWhileMachinesRestart(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	ms := newMachines(t, 3)
	over := make(chan struct{})
	var restarts sync.WaitGroup
	restarts.Go(func() {
		for i := range 5 {
			select {
			case <-over:
				return
			case <-time.After(time.Second):
			}
			id := uint64(i%3 + 1)
			ms.start(id, ms.stop(id))
		}
	})
	kvtest.CheckLinearizable(t, 200, func(int) bool { return true }, current{ms: ms, id: 1}, current{ms: ms, id: 2}, current{ms: ms, id: 3})
	close(over)
	restarts.Wait()
	require.NoError(t, ms.store(1).Write(t.Context(), 1, "file:end", kv.Write{Data: [][]byte{{1}}}))
}

// fullDisk wraps the records of a group, and lets a test make writes fail, slow down, or hang.
type fullDisk struct {
	nodelink.Records
	full      atomic.Bool
	noContent atomic.Int32                  // number of chunk writes that will fail
	delay     atomic.Int64                  // delay of each chunk write that does not fail, in nanoseconds
	hang      atomic.Pointer[chan struct{}] // if set, syncs of records block until this channel is closed
}

func (d *fullDisk) Put(ctx context.Context, id wire.ID, c engine.Change, more bool) (func(context.Context) error, error) {
	if d.full.Load() {
		return nil, wire.ErrNoSpace
	}
	if c.Index == 0 && format.RecordKindOf(c.UserFlags) == format.RecordChunk {
		if d.noContent.Add(-1) >= 0 {
			return nil, wire.ErrNoSpace
		}
		time.Sleep(time.Duration(d.delay.Load()))
		return d.Records.Put(ctx, id, c, more)
	}
	wait, err := d.Records.Put(ctx, id, c, more)
	return func(ctx context.Context) error {
		if hang := d.hang.Load(); hang != nil {
			select {
			case <-*hang:
			case <-ctx.Done():
			}
		}
		return wait(ctx)
	}, err
}

// fullDisks returns a wrapper that gives each member a fullDisk, and the map that receives them.
func fullDisks() (map[*node.Node]*fullDisk, diskWrapper) {
	disks := map[*node.Node]*fullDisk{}
	return disks, func(n *node.Node, records nodelink.Records) nodelink.Records {
		disks[n] = &fullDisk{Records: records}
		return disks[n]
	}
}

// A member that cannot store a committed entry stops, and catches up when it has space again.
func TestMachineWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks, wrap := fullDisks()
		ms := newMachines(t, 3, wrap)
		write := func(id uint64, i int) error {
			return ms.store(id).Write(t.Context(), 1, fmt.Sprint("file:", i), kv.Write{Data: [][]byte{[]byte(fmt.Sprint(i))}, Flags: format.FlagsFile})
		}
		require.NoError(t, write(3, 0))
		disk := disks[ms.all[3].node]
		disk.full.Store(true)
		for i := 1; i < 20; i++ {
			require.NoError(t, write(uint64(i%2+1), i))
		}
		require.Eventually(t, func() bool { return ms.store(3).Member().Err() != nil }, time.Minute, time.Millisecond)
		disk.full.Store(false)
		require.Eventually(t, func() bool { return write(3, 20) == nil }, time.Minute, 10*time.Millisecond)
		for i := range 21 {
			v, err := ms.store(3).Read(t.Context(), 1, fmt.Sprint("file:", i), 0, 0)
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(i), string(v.Data))
			v.Release()
		}
	})
}

// damaged makes some records of a group unreadable until they are replaced.
type damaged struct {
	nodelink.Records
	mu  sync.Mutex
	ids map[wire.ID]bool
}

func (d *damaged) Get(ctx context.Context, id wire.ID, data bool) (nodelink.Record, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if data && d.ids[id] {
		return nodelink.Record{}, wire.ErrChecksum
	}
	return d.Records.Get(ctx, id, data)
}

func (d *damaged) Put(ctx context.Context, id wire.ID, c engine.Change, more bool) (func(context.Context) error, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.ids, id)
	return d.Records.Put(ctx, id, c, more)
}

// A member repairs a damaged record before it evaluates a write condition on that record, so all
// members get the same outcome.
func TestConditionOnADamagedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := map[*node.Node]*damaged{}
		ms := newMachines(t, 3, func(n *node.Node, records nodelink.Records) nodelink.Records {
			disks[n] = &damaged{Records: records, ids: map[wire.ID]bool{}}
			return disks[n]
		})
		ctx := t.Context()
		old := []byte("old")
		require.NoError(t, ms.store(1).Write(ctx, 1, "file:x", kv.Write{Data: [][]byte{old}}))
		require.NoError(t, ms.store(3).Member().ReadBarrier(ctx))
		disk := disks[ms.all[3].node]
		disk.mu.Lock()
		disk.ids[ms.store(3).ID("file:x")] = true
		disk.mu.Unlock()
		sum := sha512.Sum512(old)
		require.NoError(t, ms.store(1).Write(ctx, 1, "file:x", kv.Write{Data: [][]byte{[]byte("new")}, IfSum: &sum}))
		require.Eventually(t, func() bool {
			v, err := ms.store(3).Read(ctx, 1, "file:x", 0, 0)
			return err == nil && string(v.Data) == "new"
		}, time.Minute, 10*time.Millisecond)
	})
}

// A member that was stopped for very long gets a snapshot, and discards the chunks that were
// removed meanwhile. The other members must not backfill the removed chunks from that member.
func TestRemovedContentDoesNotReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 3, replicated.Config{LogCapacity: 64})
		ctx := t.Context()
		const chunks = 20
		for i := range chunks {
			key, w := chunk(i)
			require.NoError(t, ms.store(1).Write(ctx, 1, key, w))
		}
		for _, id := range ms.ids() {
			require.Eventually(t, func() bool {
				ids, _, err := ms.store(id).List(ctx, wire.ID{})
				return err == nil && len(ids) == chunks && ms.store(id).InSync()
			}, time.Minute, 10*time.Millisecond)
		}
		dir := ms.stop(3)
		for i := range chunks / 2 {
			key, _ := chunk(i)
			require.NoError(t, ms.store(1).Remove(ctx, 1, key))
		}
		for i := range 200 {
			require.NoError(t, ms.store(2).Write(ctx, 1, fmt.Sprint("file:", i), kv.Write{Data: [][]byte{{1}}}))
		}
		for _, id := range ms.ids() {
			require.NoError(t, ms.store(id).SweepAll(ctx))
		}
		ms.start(3, dir)
		for _, id := range ms.ids() {
			ms.store(id).Backfill()
			require.Eventually(t, func() bool {
				ids, _, err := ms.store(id).List(ctx, wire.ID{})
				return err == nil && len(ids) == chunks-chunks/2 && ms.store(id).InSync()
			}, time.Minute, 10*time.Millisecond, "machine %d", id)
		}
		for i := chunks / 2; i < chunks; i++ {
			requireChunk(t, ms.store(3), i)
		}
	})
}
