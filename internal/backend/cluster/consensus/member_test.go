package consensus

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

// drive ticks and advances a single member, syncing its disk, until done returns true.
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
	t.Fatal("the member makes no progress")
}

// After a crash, an acknowledged entry may have to be replayed. A single voter must not serve reads
// until it has replayed the entry.
func TestSingleVoterReadAfterRestart(t *testing.T) {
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

// Neither proposals nor repairs can write reserved keys, and a repair never replaces a newer
// version of the record.
func TestRepairRecord(t *testing.T) {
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
	require.ErrorIs(t, m.RepairRecord(keys[0], Record{Index: at - 1, Data: []byte("old")}, at-1), ErrCatchingUp)
	require.NoError(t, m.RepairRecord(keys[0], Record{Index: at, Data: []byte("good")}, at))
	require.Equal(t, "good", string(d.now[keys[0]].Data))
}

// A member stops when the leader commits an entry that the member has acknowledged and no longer
// has.
func TestLostEntries(t *testing.T) {
	m, err := Open(Config{ID: 1, Records: newDisk(), Voters: []uint64{1, 2, 3}})
	require.NoError(t, err)
	m.Receive(withoutEpochs(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(2)), Commit: new(uint64(9))}))
	_, err = m.Advance()
	require.ErrorIs(t, err, ErrLostEntries)
}

// A snapshot part has a bounded number of records, and a large record is sent in a separate part.
func TestSnapshotPartSizes(t *testing.T) {
	const records = 2*maxPartRecords + 1
	d := newDisk()
	for i := range records {
		require.NoError(t, d.Apply(Key{byte(i >> 8), byte(i), 1}, Record{Index: 1, Data: []byte("x")}, false))
	}
	require.NoError(t, d.Apply(Key{0xf0}, Record{Index: 1, Data: make([]byte, partSize+1)}, false))
	require.NoError(t, d.Apply(Key{0xf1}, Record{Index: 1}, false))
	var sizes []int
	for p := (SnapshotPart{}); !p.Last; sizes = append(sizes, len(p.Keys)) {
		task := &SnapshotTask{records: d, from: p.To}
		require.NoError(t, task.Read(partSize))
		p = task.part
	}
	require.Equal(t, []int{maxPartRecords, maxPartRecords, 1, 1, 1}, sizes)
}

// A later release may add a condition, an entry type, or a snapshot format. A member that receives
// such data must stop, because guessing its meaning would make the member diverge.
func TestUnknownFormatStopsMember(t *testing.T) {
	conditional, err := encode(1, []Change{{Key: keys[0], Data: []byte("x")}})
	require.NoError(t, err)
	conditional[8+len(Key{})] |= hasIfSum << 1
	one, two := new(uint64(1)), new(uint64(2))
	replicate := func(e *pb.Entry) *pb.Message {
		e.Index, e.Term = two, two
		return &pb.Message{Type: pb.MsgApp.Enum(), Index: one, LogTerm: one, Commit: two, Entries: []*pb.Entry{e}}
	}
	for name, msg := range map[string]*pb.Message{
		"condition":  replicate(&pb.Entry{Data: conditional}),
		"entry type": replicate(&pb.Entry{Type: pb.EntryType(99).Enum()}),
		"snapshot": {Type: pb.MsgSnap.Enum(), Context: transferPosition{}.encode(), Snapshot: &pb.Snapshot{
			Data: []byte{snapshotFormat + 1, 0}, Metadata: position{9, 2, &pb.ConfState{Voters: []uint64{1, 2}}}.metadata(),
		}},
	} {
		d := newDisk()
		m, err := Open(Config{ID: 1, Records: d, Voters: []uint64{1, 2}})
		require.NoError(t, err)
		msg.From, msg.To, msg.Term = two, one, two
		m.Receive(withoutEpochs(msg))
		work, _ := m.Advance()
		for _, w := range work.Writes {
			m.Written(w)
		}
		_, err = m.Advance()
		require.ErrorIs(t, err, ErrUnknownFormat, name)
		require.Zero(t, d.now[keys[0]], name)
	}
}
