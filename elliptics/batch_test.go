package elliptics_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Each operation of a batch has its own result.
func TestBatch(t *testing.T) {
	c, n := cluster(t, 1)
	s := n.NewSession(1).WithBackend(n.Backends(1)[0])
	here, missing := s.Key("here"), s.Key("missing")
	_, err := s.WriteData(t.Context(), here, []byte("content"))
	require.NoError(t, err)
	other := [64]byte{1}
	ops := []elliptics.Op{
		{Key: here, Offset: 3, Size: 2},
		{Key: missing},
		{Key: s.Key("new"), Write: &elliptics.Write{Data: [][]byte{[]byte("new"), make([]byte, 10_000)}}},
		{Key: here, Write: &elliptics.Write{Data: [][]byte{[]byte("refused")}, IfChecksum: &other}},
		{Key: here, Write: &elliptics.Write{Data: [][]byte{[]byte("!")}, Flags: wire.IOAppend}},
	}
	s.Batch(t.Context(), ops)
	require.NoError(t, ops[0].Err)
	require.Equal(t, "te", string(ops[0].Record.Data))
	require.ErrorIs(t, ops[1].Err, elliptics.ErrNotFound)
	require.ErrorContains(t, ops[1].Err, "read")
	require.NoError(t, ops[2].Err)
	require.EqualValues(t, 10_003, ops[2].Info.Size)
	require.ErrorIs(t, ops[3].Err, elliptics.ErrConflict)
	require.NoError(t, ops[4].Err)
	for key, want := range map[string]int{"new": 10_003, "here": 8} {
		r, err := s.Read(t.Context(), s.Key(key), 0, 0)
		require.NoError(t, err)
		require.Len(t, r.Data, want)
	}

	s.Batch(t.Context(), nil)
	ops = make([]elliptics.Op, 2)
	n.NewSession(1).Batch(t.Context(), ops)
	require.ErrorContains(t, ops[1].Err, "a session with a backend")
	for _, without := range []*elliptics.Session{s.WithGroups(), n.NewSession(1).WithGroups()} {
		ops := make([]elliptics.Op, 2)
		without.Batch(t.Context(), ops)
		require.ErrorIs(t, ops[1].Err, elliptics.ErrNoRoute)
	}
	c.Stop(0)
	s.Batch(t.Context(), ops)
	for _, op := range ops {
		require.Error(t, op.Err)
	}
}

// Operations of a batch that get no reply time out individually.
func TestBatchWithoutSomeReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := pipeFake(t, func(f *fake) {
			f.handle = func(c *fakeConn, h wire.Header, _ []byte) {
				var info wire.FileInfo
				if h.Command != wire.CmdWrite || h.ID[0]%3 != 0 {
					c.reply(h, 0, 0, info.Append(nil))
				}
			}
		})
		n := connect(t, []string{f.remote()}, f.dialed, oneConnection, func(c *elliptics.Config) { c.CheckTimeout = time.Hour })
		s := n.NewSession(1).WithBackend(n.Backends(1)[0]).WithTimeout(time.Second)
		ops := make([]elliptics.Op, 9)
		for i := range ops {
			ops[i] = elliptics.Op{Key: id(byte(i)), Write: &elliptics.Write{Data: [][]byte{fmt.Append(nil, i)}}}
		}
		began := time.Now()
		s.Batch(t.Context(), ops)
		require.Equal(t, time.Second, time.Since(began), "all wait at the same time")
		for i, op := range ops {
			if i%3 == 0 {
				require.ErrorIs(t, op.Err, elliptics.ErrTimeout)
			} else {
				require.NoError(t, op.Err)
			}
		}
	})
}
