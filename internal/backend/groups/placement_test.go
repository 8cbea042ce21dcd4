package groups_test

import (
	"crypto/sha512"
	"fmt"
	"log/slog"
	"runtime/debug"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	fsync.SkipInTests()
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

const testTimeout = 20 * time.Second

// fixture is a store on a group of several nodes, some of which may be stopped.
type fixture struct {
	*testing.T
	cluster *ellipticstest.Cluster
	client  *elliptics.Client
	store   *groups.KV
	check   time.Duration // CheckTimeout of the clients
}

// start creates nodes for group 1. It leaves the given number of them running.
func start(t *testing.T, nodes, running int) *fixture {
	return startWith(t, nodes, running, 50*time.Millisecond)
}

func startWith(t *testing.T, nodes, running int, check time.Duration) *fixture {
	groups := make([]uint32, nodes)
	for i := range groups {
		groups[i] = 1
	}
	c := ellipticstest.Start(t, groups...)
	for i := running; i < nodes; i++ {
		c.Stop(i)
	}
	f := &fixture{T: t, cluster: c, check: 50 * time.Millisecond}
	f.client, f.store = f.open()
	f.await(running)
	f.rebalance()
	if check != f.check {
		f.check = check
		f.client, f.store = f.open()
		f.await(running)
	}
	return f
}

// open returns a second store on the same nodes, as another registry would have.
func (f *fixture) open() (*elliptics.Client, *groups.KV) { return f.openAs("TEST") }

func (f *fixture) openAs(namespace string) (*elliptics.Client, *groups.KV) {
	return f.openTo(namespace, f.cluster.Remotes()...)
}

func (f *fixture) openTo(namespace string, remotes ...string) (*elliptics.Client, *groups.KV) {
	client, err := elliptics.New(elliptics.Config{
		Remotes: remotes, CheckTimeout: f.check, WaitTimeout: testTimeout, KnownOnly: len(remotes) < f.cluster.Len(),
		Logger:      slog.New(slog.DiscardHandler),
		Connections: 1, // A second connection would refresh the view at an unknown time.
	})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, client.Close()) })
	p := config.Driver{Groups: []uint32{1}, Namespace: namespace, WaitTimeout: testTimeout}
	return client, newStore(client, groups.OptionsFor(p))
}

// newStore returns a store whose reads of the topology log do not time out on a busy machine.
func newStore(client *elliptics.Client, opt groups.Options) *groups.KV {
	s := groups.New(client, opt)
	s.SetTimeouts(testTimeout, time.Second)
	return s
}

// await waits until n nodes are connected.
func (f *fixture) await(n int) {
	f.Helper()
	require.Eventually(f, func() bool { return len(f.client.Backends(1)) == n }, testTimeout, time.Millisecond)
}

func (f *fixture) join(i int) {
	f.Helper()
	n := len(f.client.Backends(1))
	f.cluster.Restart(i)
	f.await(n + 1)
}

// scan returns the number of misplaced records. With move, it also moves them to their owners.
func (f *fixture) scan(move bool) (found int, err error) {
	f.Helper()
	var scan kv.Scan
	require.Eventually(f, func() bool {
		scan, err = f.store.BeginScan(f.Context(), 1)
		return err == nil
	}, testTimeout, 10*time.Millisecond, "%v", err)
	all := kv.Range{}
	for i := range all.Last {
		all.Last[i] = 0xff
	}
	require.NoError(f, f.store.Strays(f.Context(), 1, all, nil, func(s kv.Stray) error {
		found++
		if move {
			_, err := f.store.Move(f.Context(), s)
			return err
		}
		return nil
	}))
	if found > 0 && !move {
		return found, nil
	}
	return found, f.store.EndScan(f.Context(), scan)
}

func (f *fixture) rebalance() {
	f.Helper()
	_, err := f.scan(true)
	require.NoError(f, err)
	require.NoError(f, f.store.CheckBalanced(f.Context(), 1))
}

func (f *fixture) write(key string, w kv.Write) error {
	f.Helper()
	return f.store.Write(f.Context(), 1, key, w)
}

func (f *fixture) read(key string) (string, error) {
	f.Helper()
	v, err := f.store.Read(f.Context(), 1, key, 0, 0)
	if err != nil {
		return "", err
	}
	defer v.Release()
	return string(v.Data), nil
}

// names returns the names in the list that is stored under a key.
func (f *fixture) names(key string) map[string]bool {
	f.Helper()
	b, err := f.read(key)
	require.NoError(f, err)
	names := make(map[string]bool)
	_, damaged := format.EachListEntry([]byte(b), func(e format.ListEntry, _ []byte) {
		if e.Type == format.ListAdd {
			names[e.Name] = true
		}
	})
	require.False(f, damaged)
	return names
}

func (f *fixture) add(list, name string, ts format.Timestamp) {
	f.Helper()
	e := format.Add(name, ts)
	require.NoError(f, f.write(list, kv.Write{Data: [][]byte{e.Append(nil)}, Timestamp: ts, Flags: format.FlagsList, Append: true}))
}

func record(name, text string, ts format.Timestamp) kv.Write {
	r := format.Record{State: format.StateLive, Name: name, Timestamp: ts, Inline: []byte(text)}
	return kv.Write{Data: [][]byte{r.Encode()}, Timestamp: ts, Flags: format.RecordFlags(name)}
}

func chunkKey(i int) string { return format.ChunkKey(format.ContentID{byte(i)}, 0) }

func (f *fixture) writeChunk(i int) error {
	return f.write(chunkKey(i), kv.Write{Data: [][]byte{[]byte("chunk")}, Timestamp: 100, Flags: format.FlagsChunk})
}

const keys = 40

// populate writes records, journals and chunks.
func (f *fixture) populate() {
	f.Helper()
	for i := range keys {
		require.NoError(f, f.write(fmt.Sprint("blob:", i), record(fmt.Sprint("blob:", i), "old", 100)))
		require.NoError(f, f.writeChunk(i))
		f.add(fmt.Sprint("users:", i), "old", 100)
	}
}

// requireReadable checks what populate has written, and that another key is missing.
func (f *fixture) requireReadable(state string) {
	f.Helper()
	for i := range keys {
		b, err := f.read(fmt.Sprint("blob:", i))
		require.NoError(f, err, state)
		r, err := format.DecodeRecord("", []byte(b))
		require.NoError(f, err)
		require.Equal(f, "old", string(r.Inline))
		_, err = f.read(format.ChunkKey(format.ContentID{byte(i)}, 0))
		require.NoError(f, err, state)
		require.Contains(f, f.names(fmt.Sprint("users:", i)), "old", state)
	}
	_, err := f.read("blob:none")
	require.True(f, kv.IsNotFound(err), "%v", err)
}

// After a node has joined, all records can be read, before and after they are moved.
func TestJoin(t *testing.T) {
	t.Parallel()
	f := start(t, 3, 1)
	f.populate()
	f.join(1)
	f.join(2)
	f.requireReadable("joined")
	for i := range keys {
		f.add(fmt.Sprint("users:", i), "new", 200)
	}
	require.ErrorIs(t, f.store.Remove(t.Context(), 1, "blob:1"), kv.ErrDegraded)
	found, err := f.scan(false)
	require.NoError(t, err)
	require.Greater(t, found, keys/2, "records are misplaced")
	_, err = f.scan(true)
	require.NoError(t, err)
	require.NoError(t, f.store.CheckBalanced(t.Context(), 1))
	f.requireReadable("moved")
	for i := range keys {
		require.Len(t, f.names(fmt.Sprint("users:", i)), 2)
	}
	found, err = f.scan(false)
	require.NoError(t, err)
	require.Zero(t, found)
	require.NoError(t, f.store.Remove(t.Context(), 1, "blob:1"))
	_, err = f.read("blob:1")
	require.True(t, kv.IsNotFound(err), "%v", err)

	// A new process sends requests only to the owner.
	f.client, f.store = f.open()
	require.NoError(t, f.client.Settle(t.Context())) // Later routes would make it check the disks again.
	f.await(3)
	require.NoError(t, f.store.CheckBalanced(t.Context(), 1))
	reads := func() (n int) {
		for i := range 3 {
			n += f.cluster.Requests(i, wire.CmdRead)
		}
		return n
	}
	before := reads()
	_, err = f.read("blob:2")
	require.NoError(t, err)
	require.Equal(t, before+1, reads())
}

// never is a client CheckTimeout that is long enough that no ring change finishes propagating
// during a test.
const never = 20 * time.Second

// Registries learn at different times that a node has joined. In the meantime, each registry must
// see the writes of all other registries.
func TestJoinUnknownToOthers(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	f := startWith(t, 2, 1, never)
	f.populate()
	// This registry keeps its current routes, so it does not learn of the new node.
	client, unaware := f.openTo("TEST", f.cluster.Remote(0))
	require.NoError(t, client.Wait(t.Context(), 1))
	old := *f
	old.client, old.store = client, unaware
	_, err := old.read("blob:0")
	require.NoError(t, err)
	f.join(1)
	aware := []*fixture{f, f}
	// This fixture simulates a process that starts now.
	other := *f
	other.client, other.store = f.open()
	require.Eventually(t, func() bool { return len(other.client.Backends(1)) == 2 }, testTimeout, time.Millisecond)
	aware[1] = &other

	ts := format.Timestamp(200)
	for i := range keys {
		key, list := fmt.Sprint("blob:", i), fmt.Sprint("users:", i)
		last := record(key, "old", 100)
		for n, steps := range [][2]*fixture{{aware[i%2], &old}, {&old, aware[i%2]}, {aware[1-i%2], &old}} {
			by, reader := steps[0], steps[1]
			ts++
			next := record(key, fmt.Sprint("version ", n), ts)
			if i%3 == 0 {
				next.IfNotNewer = true
			} else {
				sum := sha512.Sum512(last.Data[0])
				next.IfSum = &sum
			}
			require.NoError(t, by.write(key, next), "%s, version %d", key, n)
			by.add(list, fmt.Sprint(n), ts)
			for _, r := range []*fixture{reader, f, &other} {
				b, err := r.read(key)
				require.NoError(t, err)
				require.Equal(t, string(next.Data[0]), b, "%s, version %d", key, n)
				require.Len(t, r.names(list), n+2)
			}
			next.IfSum, next.IfNotNewer = new([64]byte), false
			require.True(t, kv.IsConflict(reader.write(key, next)), "something is there")
			last = next
		}
	}
	_, err = other.store.BeginScan(t.Context(), 1)
	require.ErrorIs(t, err, kv.ErrRingPropagating, "others may still write with the old routes")
}

// During the propagation window, writes still go to a leaving node for the keys that it used to
// own.
func TestLeaveUnknownToOthers(t *testing.T) {
	t.Parallel()
	f := startWith(t, 2, 2, never)
	f.populate()
	f.leave(0)
	before := f.cluster.Requests(0, wire.CmdWrite)
	for i := range keys {
		next := record(fmt.Sprint("blob:", i), "new", 200)
		next.IfNotNewer = true
		require.NoError(t, f.write(fmt.Sprint("blob:", i), next))
	}
	written := f.cluster.Requests(0, wire.CmdWrite) - before
	require.Greater(t, written, keys/5)
	require.Less(t, written, keys, "the node receives only the keys that it owned")
}

// The condition of a write is checked against the newest version of the record on any node.
func TestConditionsWhileMisplaced(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 1)
	f.populate()
	f.join(1)
	for i := range keys {
		key := fmt.Sprint("blob:", i)
		late := record(key, "late", 50)
		late.IfNotNewer = true
		require.True(t, kv.IsConflict(f.write(key, late)), "the write is older than the stored version")
		fresh := record(key, "first", 200)
		fresh.IfSum = new([64]byte)
		require.True(t, kv.IsConflict(f.write(key, fresh)), "something is there")
		sum := sha512.Sum512(record(key, "old", 100).Data[0])
		fresh.IfSum = &sum
		require.NoError(t, f.write(key, fresh))
		b, err := f.read(key)
		require.NoError(t, err)
		require.Contains(t, b, "first")
	}
	f.rebalance()
	for i := range keys {
		b, err := f.read(fmt.Sprint("blob:", i))
		require.NoError(t, err)
		require.Contains(t, b, "first", "a merge writes nothing old over something new")
	}
}

// Reads of records on an unreachable node must not return "not found". Of the writes to that node,
// only those of chunks succeed.
func TestUnreachableKeyIsNotReportedAsMissing(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	f.populate()
	f.cluster.Stop(1)
	f.await(1)
	unreachable := 0
	for i := range keys {
		_, err := f.read(fmt.Sprint("blob:", i))
		writeErr := f.write(fmt.Sprint("blob:", i), record(fmt.Sprint("blob:", i), "meanwhile", 200))
		if err != nil {
			require.False(t, kv.IsNotFound(err))
			require.ErrorIs(t, err, elliptics.ErrNoRoute)
			require.ErrorIs(t, writeErr, elliptics.ErrNoRoute)
			unreachable++
		} else {
			require.NoError(t, writeErr)
		}
		require.NoError(t, f.writeChunk(keys+i))
	}
	require.Positive(t, unreachable)
	err := f.store.CheckBalanced(t.Context(), 1)
	require.ErrorIs(t, err, kv.ErrDegraded)
	require.ErrorContains(t, err, f.cluster.Remote(1))
	f.join(1)
	require.ErrorIs(t, f.store.CheckBalanced(t.Context(), 1), kv.ErrDegraded, "something was written meanwhile")
	other, store := f.open()
	require.Eventually(t, func() bool { return len(other.Backends(1)) == 2 }, testTimeout, time.Millisecond)
	require.ErrorIs(t, store.CheckBalanced(t.Context(), 1), kv.ErrDegraded, "others know it, too")
	for i := range keys {
		_, err := f.read(chunkKey(keys + i))
		require.NoError(t, err)
	}
	found, err := f.scan(true)
	require.NoError(t, err)
	require.Positive(t, found)
	require.NoError(t, store.CheckBalanced(t.Context(), 1))
	for i := range keys {
		_, err := f.read(chunkKey(keys + i))
		require.NoError(t, err)
	}
}

// A stopping node first replies that it is busy. Reads must then succeed on the other nodes.
func TestReadWhileANodeStops(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 1)
	f.store.SetTimeouts(testTimeout, testTimeout)
	require.NoError(t, f.write("a", record("a", "content", 1)))
	f.join(1)
	_, err := f.read("a") // Build the view now, so that the fault hits the read of the record.
	require.NoError(t, err)
	busy := f.cluster.Fail(1, wire.CmdRead, -1, node.Fault{Status: wire.ErrAgain})
	type answer struct {
		text string
		err  error
	}
	got := make(chan answer, 1)
	go func() {
		text, err := f.read("a")
		got <- answer{text, err}
	}()
	require.Eventually(t, func() bool { return busy.Hits() > 0 }, testTimeout, time.Millisecond)
	f.cluster.Stop(1)
	a := <-got
	require.NoError(t, a.err)
	require.Contains(t, a.text, "content")
}

// leave removes a node from the ring.
func (f *fixture) leave(i int) {
	f.Helper()
	require.NoError(f, f.store.Leave(f.Context(), 1, f.cluster.Remote(i)))
}

// left completes the departure of a node.
func (f *fixture) left(i int) {
	f.Helper()
	holdings, err := f.store.Holdings(f.Context(), f.cluster.Remote(i))
	require.NoError(f, err)
	require.NoError(f, f.store.FinishLeave(f.Context(), 1, f.cluster.Remote(i), len(holdings) == 0))
}

// A node that leaves permanently transfers all its records, and is not missing afterwards.
func TestLeave(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	f := start(t, 3, 3)
	f.populate()
	f.leave(1)
	f.requireReadable("left the ring")
	for i := range keys {
		f.add(fmt.Sprint("users:", i), "new", 200)
	}
	found, err := f.scan(true)
	require.NoError(t, err)
	require.Positive(t, found)
	require.NoError(t, f.store.CheckBalanced(t.Context(), 1))
	f.leave(1) // leaving twice is harmless
	require.NoError(t, f.store.CheckBalanced(t.Context(), 1))
	f.requireReadable("moved")
	f.left(1)
	f.cluster.Stop(1)
	f.await(2)
	require.Eventually(t, func() bool { return f.store.CheckBalanced(t.Context(), 1) == nil }, testTimeout, 10*time.Millisecond)
	f.requireReadable("gone")

	require.NoError(t, f.store.Leave(t.Context(), 1, f.cluster.Remote(2)))
	require.ErrorContains(t, f.store.Leave(t.Context(), 1, f.cluster.Remote(0)), "the group has no node")
	f.rebalance()
	f.requireReadable("one left")
}

// The command "merge --gone" needs a reachable node on which to record the loss. Errors must
// therefore not suggest that command when an entire group is unreachable.
func TestUnreachableGroupIsNotDeclaredGone(t *testing.T) {
	t.Parallel()
	f := start(t, 1, 1)
	f.cluster.Stop(0)
	f.await(0)
	err := f.store.CheckBalanced(t.Context(), 1)
	require.ErrorIs(t, err, kv.ErrDegraded)
	require.ErrorIs(t, err, elliptics.ErrNoRoute)
	require.NotContains(t, err.Error(), "--gone")
}

// A lost node is missing until an operator declares it gone.
func TestGone(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	f.populate()
	f.cluster.Stop(1)
	f.await(1)
	require.ErrorContains(t, f.store.CheckBalanced(t.Context(), 1), "merge --gone")
	gone, err := f.store.MarkLost(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, []string{f.cluster.Remote(1)}, gone)
	f.rebalance()
	missing := 0
	for i := range keys {
		if _, err := f.read(fmt.Sprint("blob:", i)); err != nil {
			require.True(t, kv.IsNotFound(err), "%v", err)
			missing++
		}
	}
	require.Positive(t, missing)
	// If the node returns, it is treated as a new node.
	f.join(1)
	require.ErrorIs(t, f.store.CheckBalanced(t.Context(), 1), kv.ErrDegraded)
	for i := range keys {
		_, err := f.read(fmt.Sprint("blob:", i))
		require.NoError(t, err)
	}
	f.rebalance()
}

// A process whose clock is ahead has logged a ring change. The wait for other registries to learn
// of that change (the propagation window) must still end on time.
func TestChangeFromTheFuture(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	note := format.Add("changed", format.Timestamp(time.Now().Add(8*time.Minute).UnixNano()))
	note.Value = []byte("another ring")
	session := f.client.NewSession(1).WithNamespace("TEST")
	for _, ref := range f.client.Backends(1) {
		_, err := session.WithBackend(ref).Write(t.Context(), session.Key("routes:"), elliptics.Write{
			Data: [][]byte{note.Append(nil)}, UserFlags: format.FlagsRoutes, Flags: wire.IOAppend | wire.IONoChecksum,
		})
		require.NoError(t, err)
	}
	_, err := f.store.BeginScan(t.Context(), 1)
	require.ErrorIs(t, err, kv.ErrRingPropagating)
	f.rebalance()
}

// On a busy machine, reading the other nodes' logs can outlast the wait for a node to disconnect.
func TestReadIsRetriedEvenIfTheNewViewIsSlow(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	f.rebalance()
	f.store.SetTimeouts(testTimeout, 0)
	f.cluster.Stop(1)
	f.await(1)
	var attempts []int
	err := f.store.RetryOnDisconnect(t.Context(), 1, func(nodes int) error {
		attempts = append(attempts, nodes)
		if nodes == 2 {
			return elliptics.ErrConnectionReset
		}
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, []int{2, 1}, attempts)
}
