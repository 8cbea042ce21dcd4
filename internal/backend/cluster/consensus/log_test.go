package consensus

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

func entries(from, term uint64, n int) (list []*pb.Entry) {
	for i := range uint64(n) {
		list = append(list, &pb.Entry{Index: new(from + i), Term: new(term), Data: []byte{byte(from + i)}})
	}
	return list
}

// A new entry has replaced the tail of the log. After a restart, the log ends at that entry,
// although the later slots still contain old entries with a higher term.
func TestLogIgnoresTruncatedTail(t *testing.T) {
	d := newDisk()
	open := func() *log {
		l, err := openLog(d, 8, []uint64{1, 2, 3})
		require.NoError(t, err)
		return l
	}
	l := open()
	_, err := l.append(entries(2, 4, 5), 0)
	require.NoError(t, err)
	require.Equal(t, uint64(6), open().last())
	_, err = l.append(entries(3, 3, 1), 0)
	require.NoError(t, err)
	require.Equal(t, uint64(3), l.last())
	l = open()
	require.Equal(t, uint64(3), l.last())
	term, err := l.Term(3)
	require.NoError(t, err)
	require.Equal(t, uint64(3), term)
}

// A slot of the log is reused only when the checkpoint covers the entry in that slot. Until the
// slot is reused, the entry stays readable.
func TestLogReusesSlots(t *testing.T) {
	d := newDisk()
	l, err := openLog(d, 8, []uint64{1})
	require.NoError(t, err)
	_, err = l.append(entries(2, 1, 8), 0)
	require.NoError(t, err)
	_, err = l.append(entries(10, 1, 1), 0)
	require.ErrorIs(t, err, errFull)

	l.applied.index = 7
	require.NoError(t, l.checkpoint())
	_, err = l.append(entries(10, 2, 3), 0)
	require.NoError(t, err)
	for range 2 {
		require.Equal(t, uint64(5), l.first)
		require.Equal(t, uint64(12), l.last())
		_, err = l.Term(3)
		require.ErrorIs(t, err, raft.ErrCompacted)
		got, err := l.Entries(5, 13, 1<<20)
		require.NoError(t, err)
		require.Len(t, got, 8)
		for i, e := range got {
			require.Equal(t, []byte{byte(5 + i)}, e.GetData())
		}
		l, err = openLog(d, 8, nil)
		require.NoError(t, err)
	}
}

// A follower receives an entry that replaces an entry in its log, together with a commit index that
// covers the new entry. No matter where a crash interrupts the writes, the old entry must not count
// as committed after the restart.
func TestCrashDoesNotCommitReplacedEntry(t *testing.T) {
	for kept, all := 0, 1; kept <= all; kept++ {
		d := newDisk()
		m, err := Open(Config{ID: 1, Records: d, Voters: []uint64{1, 2, 3}})
		require.NoError(t, err)
		replicate := func(leader, term, commit uint64) {
			m.Receive(withoutEpochs(&pb.Message{
				Type: pb.MsgApp.Enum(), From: new(leader), To: new(uint64(1)), Term: new(term), Index: new(uint64(1)), LogTerm: new(uint64(1)),
				Entries: []*pb.Entry{{Index: new(uint64(2)), Term: new(term)}}, Commit: new(commit),
			}))
			_, err := m.Advance()
			require.NoError(t, err)
		}
		replicate(2, 2, 1)
		require.EqualValues(t, 2, m.log.last())
		d.sync(len(d.changes))
		replicate(3, 3, 2)
		all = len(d.changes)
		d.crash(kept)

		m, err = Open(Config{ID: 1, Records: d})
		require.NoError(t, err)
		_, err = m.Advance()
		require.NoError(t, err)
		require.NotEqual(t, uint64(2), m.log.applied.term, "after %d of %d writes", kept, all)
	}
}

func TestLoggedChanges(t *testing.T) {
	g := newGroup(t, 1)
	g.run()
	change := Change{Key: keys[0], Flags: 7, Data: []byte("content")}
	require.NoError(t, g.members[1].Propose(1, change))
	g.run()
	var logged []Change
	for k, r := range g.disks[1].now {
		if IsReserved(&k) {
			changes, err := LoggedChanges(k, r.Data)
			require.NoError(t, err)
			logged = append(logged, changes...)
		}
	}
	require.Equal(t, []Change{change}, logged)
}
