package consensus

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

func TestEachEntryIsAcknowledgedOnce(t *testing.T) {
	g := newGroup(t, 1, 2, 3)
	g.elect(1)
	acks := 0
	g.pass = func(m *pb.Message) bool {
		if m.GetType() == pb.MsgAppResp {
			acks++
		}
		return true
	}
	require.NoError(t, g.members[2].Propose(7, Change{Key: keys[0], Data: []byte("x")}))
	g.run()
	require.True(t, g.results[7])
	require.Equal(t, 2, acks)
}

func TestLostAckIsRepeatedAfterHeartbeat(t *testing.T) {
	g := newGroup(t, 1, 2, 3)
	g.elect(1)
	g.pass = func(m *pb.Message) bool { return m.GetType() != pb.MsgAppResp }
	require.NoError(t, g.members[1].Propose(7, Change{Key: keys[0], Data: []byte("x")}))
	g.run()
	require.False(t, g.results[7])
	g.connect(nil)
	g.tick(1, 1)
	require.True(t, g.results[7])
}
