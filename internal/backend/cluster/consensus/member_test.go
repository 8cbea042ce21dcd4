package consensus

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

// drive advances a lonely member, whose disk syncs, until done.
func drive(t *testing.T, m *Member, d *disk, done func(Work) bool) {
	t.Helper()
	for range 100 {
		m.Tick()
		work, err := m.Advance()
		require.NoError(t, err)
		if done(work) {
			return
		}
		d.sync(len(d.changes))
		for _, w := range work.Writes {
			m.Written(w)
		}
	}
	t.Fatal("nothing happens")
}

// After a crash, an acknowledged entry may have to be applied again. A single member must not
// answer reads before that.
func TestReadAfterRestartAlone(t *testing.T) {
	d := newDisk()
	m, err := Open(Config{ID: 1, Records: d, Voters: []uint64{1}})
	require.NoError(t, err)
	require.NoError(t, m.Propose(7, Change{Key: keys[0], Data: []byte("x")}))
	drive(t, m, d, func(w Work) bool { return len(w.Results) > 0 })
	d.crash(0)
	require.Zero(t, d.now[keys[0]])

	m, err = Open(Config{ID: 1, Records: d})
	require.NoError(t, err)
	m.ReadIndex(8)
	drive(t, m, d, func(w Work) bool { return len(w.Reads) > 0 })
	require.Equal(t, "x", string(d.now[keys[0]].Data))
}

// Nothing from outside changes the log of a member, and a copy replaces no later version.
func TestReplace(t *testing.T) {
	d := newDisk()
	m, err := Open(Config{ID: 1, Records: d, Voters: []uint64{1}})
	require.NoError(t, err)
	require.ErrorIs(t, m.Propose(1, Change{Key: stateKey}), errReserved)
	require.ErrorIs(t, m.RepairRecord(stateKey, Record{Index: 100}, 100), errReserved)
	for i, k := range []Key{keys[0], keys[0], keys[1]} {
		require.NoError(t, m.Propose(uint64(2+i), Change{Key: k, Data: []byte("damaged")}))
		drive(t, m, d, func(w Work) bool { return len(w.Results) > 0 })
	}
	at := d.now[keys[0]].Index
	require.ErrorIs(t, m.RepairRecord(keys[0], Record{Index: at - 1, Data: []byte("old")}, at-1), ErrBehind)
	require.NoError(t, m.RepairRecord(keys[0], Record{Index: at, Data: []byte("good")}, at))
	require.Equal(t, "good", string(d.now[keys[0]].Data))
}

// A member that has lost entries which the leader counts on says what to do.
func TestLostEntries(t *testing.T) {
	m, err := Open(Config{ID: 1, Records: newDisk(), Voters: []uint64{1, 2, 3}})
	require.NoError(t, err)
	m.Receive(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(2)), Commit: new(uint64(9))})
	_, err = m.Advance()
	require.ErrorIs(t, err, ErrLostEntries)
}

// Small records are copied in several pieces, although they would fit into one.
func TestPiecesOfSmallRecords(t *testing.T) {
	const records = 2*maxPieceRecords + 1
	d := newDisk()
	for i := range records {
		require.NoError(t, d.Apply(Key{byte(i >> 8), byte(i), 1}, Record{Index: 1, Data: []byte("x")}, false))
	}
	m, err := Open(Config{ID: 1, Records: d, Voters: []uint64{1}})
	require.NoError(t, err)
	var sizes []int
	for p := (SnapshotPart{}); !p.Last; sizes = append(sizes, len(p.Keys)) {
		p, err = m.ReadSnapshotPart(p.To, pieceSize)
		require.NoError(t, err)
	}
	require.Equal(t, []int{maxPieceRecords, maxPieceRecords, 1}, sizes)
}
