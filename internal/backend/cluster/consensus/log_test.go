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

// After a crash, a log ends where a newer leader has replaced the rest, although its remains are
// still there, with a term that is not older.
func TestLogForgetsWhatWasReplaced(t *testing.T) {
	d := newDisk()
	open := func() *log {
		l, err := openLog(d, 8, []uint64{1, 2, 3})
		require.NoError(t, err)
		return l
	}
	l := open()
	_, err := l.append(entries(2, 4, 5))
	require.NoError(t, err)
	require.Equal(t, uint64(6), open().last())
	_, err = l.append(entries(3, 3, 1))
	require.NoError(t, err)
	require.Equal(t, uint64(3), l.last())
	l = open()
	require.Equal(t, uint64(3), l.last())
	term, err := l.Term(3)
	require.NoError(t, err)
	require.Equal(t, uint64(3), term)
}

// Places are used again once their entries are applied. The others stay, also those that are older
// than what was applied.
func TestLogUsesPlacesAgain(t *testing.T) {
	d := newDisk()
	l, err := openLog(d, 8, []uint64{1})
	require.NoError(t, err)
	_, err = l.append(entries(2, 1, 8))
	require.NoError(t, err)
	_, err = l.append(entries(10, 1, 1))
	require.ErrorIs(t, err, errFull)

	l.applied.index = 7
	require.NoError(t, l.checkpoint())
	_, err = l.append(entries(10, 2, 3))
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
