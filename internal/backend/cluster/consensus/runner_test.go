package consensus

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // the simulations create much garbage and keep little
	goleak.VerifyTestMain(m)
}

// memory is a disk that is safe for concurrent use and syncs immediately.
type memory struct {
	mu sync.Mutex
	*disk
}

func (m *memory) Get(k Key) (Record, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.disk.Get(k)
}

func (m *memory) Info(k Key) (Record, error) { return m.Get(k) }

func (m *memory) Put(k Key, r Record) (Sync, error) { return nil, m.Apply(k, r, false) }

func (m *memory) Apply(k Key, r Record, more bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.disk.Apply(k, r, more)
	m.sync(len(m.changes))
	return err
}

func (m *memory) Scan(from Key, f func(Key, Record) bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.disk.Scan(from, f)
}

// network connects runners in this process.
type network struct {
	mu      sync.Mutex
	runners map[uint64]*Runner
}

func (n *network) runner(id uint64) *Runner {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.runners[id]
}

func (n *network) set(id uint64, r *Runner) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.runners[id] = r
}

func (n *network) Send(msg *pb.Message) {
	if r := n.runner(msg.GetTo()); r != nil {
		r.Receive(msg)
	}
}

func (n *network) SendSnapshotPart(ctx context.Context, to uint64, p SnapshotPart) error {
	if r := n.runner(to); r != nil {
		return r.InstallSnapshotPart(ctx, p)
	}
	return errors.New("unreachable")
}

// Each change is applied exactly once while the leader stops and another member joins.
func TestRunner(t *testing.T) { synctest.Test(t, testRunner) }

func testRunner(t *testing.T) {
	n := &network{runners: map[uint64]*Runner{}}
	records := map[uint64]*memory{}
	start := func(id uint64, voters ...uint64) {
		if records[id] == nil {
			records[id] = &memory{disk: newDisk()}
		}
		r, err := Run(Config{ID: id, Records: records[id], Voters: voters, LogCapacity: testCapacity}, n)
		require.NoError(t, err)
		n.set(id, r)
	}
	for id := range uint64(3) {
		start(id+1, 1, 2, 3)
	}
	t.Cleanup(func() {
		for id := range records {
			if r := n.runner(id); r != nil {
				r.Close()
			}
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	add := func(id uint64, list string) {
		outcomes, err := n.runner(id).Change(ctx, Change{Key: keys[0], Append: true, Data: []byte(list)}, Change{Key: keys[1], Data: []byte(list)})
		require.NoError(t, err)
		require.Equal(t, []Outcome{Done, Done}, outcomes)
	}
	lead := func() (leader uint64) {
		require.Eventually(t, func() bool {
			for id := range records {
				if r := n.runner(id); r != nil {
					_ = r.Do(ctx, func(m *Member) error {
						if m.IsLeader() {
							leader = id
						}
						return nil
					})
				}
			}
			return leader != 0
		}, time.Minute, 10*time.Millisecond)
		return leader
	}
	want := ""
	for i := range 2 * testCapacity {
		add(uint64(i%3+1), fmt.Sprint(i, ";"))
		want += fmt.Sprint(i, ";")
	}

	first := lead()
	other := first%3 + 1
	var ended sync.WaitGroup
	ended.Go(func() {
		r := n.runner(first)
		n.set(first, nil)
		r.Close()
	})
	add(other, "end;")
	want += "end;"
	ended.Wait()

	start(4)
	require.Eventually(t, func() bool {
		return n.runner(lead()).Do(ctx, func(m *Member) error { return m.AddLearner(4) }) == nil
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, n.runner(4).ReadBarrier(ctx))
	got, err := records[4].Get(keys[0])
	require.NoError(t, err)
	require.Equal(t, want, string(got.Data))

	// Cut the member off, because the change could otherwise succeed before the call notices the
	// cancellation.
	learner := n.runner(4)
	defer learner.Close()
	n.set(4, nil)
	gone, cancelled := context.WithCancel(ctx)
	cancelled()
	_, err = learner.Change(gone, Change{Key: keys[0]})
	require.ErrorIs(t, err, context.Canceled)
}

// After a successful call, ReadBarrierAsOf needs no quorum for a time before that call. It does
// need a quorum for a later time, and for any time while a snapshot is being installed.
func TestReadBarrierAsOf(t *testing.T) { synctest.Test(t, testReadBarrierAsOf) }

func testReadBarrierAsOf(t *testing.T) {
	n := &network{runners: map[uint64]*Runner{}}
	for id := range uint64(2) {
		r, err := Run(Config{ID: id + 1, Records: &memory{disk: newDisk()}, Voters: []uint64{1, 2}}, n)
		require.NoError(t, err)
		defer r.Close()
		n.set(id+1, r)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, before := n.runner(1), time.Now().Add(-time.Nanosecond)
	_, err := r.Change(ctx, Change{Key: keys[0]})
	require.NoError(t, err)
	n.runner(2).Close()
	asks := func(asOf time.Time) bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		return r.ReadBarrierAsOf(ctx, asOf) != nil
	}
	require.False(t, asks(before))
	require.True(t, asks(time.Now()))
	part := partContext{leader: r.Status().Leader, term: r.Status().Term, readAt: 100, horizon: horizon{index: 100}}
	require.NoError(t, r.InstallSnapshotPart(ctx, SnapshotPart{Last: true, Index: 100, Context: part.encode()}))
	require.True(t, asks(before))
}

// Leaders, followers, and learners all notice when they are partitioned, and when the partition
// heals.
func TestLeaderless(t *testing.T) {
	longtest.Skip(t)
	for cut := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			n := &network{runners: map[uint64]*Runner{}}
			var all []*Runner
			for id, voters := range [][]uint64{{1, 2, 3}, {1, 2, 3}, {1, 2, 3}, nil} {
				r, err := Run(Config{ID: uint64(id + 1), Records: &memory{disk: newDisk()}, Voters: voters}, n)
				require.NoError(t, err)
				defer r.Close()
				n.set(uint64(id+1), r)
				all = append(all, r)
			}
			time.Sleep(time.Minute)
			require.NoError(t, n.runner(all[0].Status().Leader).Do(t.Context(), func(m *Member) error { return m.AddLearner(4) }))
			requireLeader := func() {
				time.Sleep(time.Minute)
				for _, r := range all {
					require.Less(t, r.Leaderless(), time.Second)
				}
			}
			requireLeader()

			n.set(cut+1, nil) // The member receives no messages.
			time.Sleep(time.Minute)
			require.Greater(t, all[cut].Leaderless(), 50*time.Second)
			n.set(cut+1, all[cut])
			requireLeader()
		})
	}
}
