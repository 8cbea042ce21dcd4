package elliptics_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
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

func TestLongBatchAgreesWithReads(t *testing.T) {
	_, n := cluster(t, 1)
	s := n.NewSession(1).WithBackend(n.Backends(1)[0])
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 40 {
		_, err := s.WriteData(t.Context(), s.Key(fmt.Sprint(i)), bytes.Repeat(fmt.Append(nil, i, "-"), 2+random.IntN(5000)))
		require.NoError(t, err)
	}
	// An offset past the end is an error that a BULK_READ cannot assign to a key.
	for _, lastOffset := range []uint64{0, 1 << 20} {
		ops := make([]elliptics.Op, 300)
		for i := range ops {
			ops[i] = elliptics.Op{Key: s.Key(fmt.Sprint(random.IntN(60))), Offset: random.Uint64N(3), Size: random.Uint64N(3) * 5000}
		}
		ops[len(ops)-1] = elliptics.Op{Key: s.Key("0"), Offset: lastOffset}
		before := n.Remotes()[0].Stats.Requests
		s.BulkBatch(t.Context(), ops)
		if lastOffset == 0 {
			require.EqualValues(t, 2, n.Remotes()[0].Stats.Requests-before)
		}
		for _, op := range ops {
			want, err := s.Read(t.Context(), op.Key, op.Offset, op.Size)
			if err != nil {
				require.EqualError(t, op.Err, err.Error())
				continue
			}
			require.NoError(t, op.Err)
			require.Equal(t, want.Data, op.Record.Data)
			require.Equal(t, want.TotalSize, op.Record.TotalSize)
		}
	}
}
