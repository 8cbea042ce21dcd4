package elliptics_test

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

func openRecord(t *testing.T, s *elliptics.Session, key elliptics.Key) *elliptics.Reader {
	t.Helper()
	r, err := s.Open(t.Context(), key)
	require.NoError(t, err)
	return r
}

func requireCopy(t *testing.T, want []byte, r io.Reader) {
	t.Helper()
	var got bytes.Buffer
	_, err := io.Copy(&got, r)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got.Bytes()), "the content differs")
}

func interopReader(t *testing.T, p *peer) {
	key := p.key("k")
	_, err := p.Open(t.Context(), key)
	require.True(t, elliptics.Missing(err), "%v", err)
	for _, data := range [][]byte{{}, []byte("a"), []byte("several bytes")} {
		_, err := p.WriteData(t.Context(), key, data)
		require.NoError(t, err)
		require.NoError(t, iotest.TestReader(openRecord(t, p.Session, key), data))
		requireCopy(t, data, openRecord(t, p.Session, key))
	}

	for _, change := range []struct {
		seconds uint64
		data    string
	}{{101, "replaced"}, {100, "original, and more"}, {100, "origin"}, {100, "o"}} {
		at(t, p.Session, key, 100, "original", p.groups...)
		r := openRecord(t, p.Session, key)
		at(t, p.Session, key, change.seconds, change.data, p.groups[0])
		n, err := r.ReadAt(make([]byte, 4), 4)
		require.ErrorIs(t, err, elliptics.ErrChanged, change.data)
		require.Zero(t, n)
	}
}

func TestReaderExceedsMaxReply(t *testing.T) {
	t.Parallel()
	const maxReply = 100_000
	servers := ellipticstest.Start(t, 1)
	client, err := elliptics.New(elliptics.Config{Remotes: servers.Remotes(), MaxReply: maxReply})
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.Settle(t.Context()))
	s := client.NewSession(1)
	key := s.Key("k")
	data := make([]byte, maxReply*7/2)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	at(t, s, key, 100, string(data), 1)

	requireCopy(t, data, openRecord(t, s, key))
	require.Equal(t, 1+4, servers.Requests(0, wire.CmdRead), "one request opens the record, and four read it")
	_, err = s.Read(t.Context(), key, 0, 0)
	require.ErrorIs(t, err, elliptics.ErrTooLarge)
}

func TestReaderFailsOverOnlyToTheSameVersion(t *testing.T) {
	t.Parallel()
	servers, client := cluster(t, 1, 2, 3)
	s := client.NewSession(1, 2, 3)
	key := s.Key("k")
	at(t, s, key, 100, "old", 2)
	at(t, s, key, 200, "new", 1, 3)
	r := openRecord(t, s, key)
	servers.Fail(0, wire.CmdRead, -1, node.Fault{Status: wire.ErrChecksum})
	requireCopy(t, []byte("new"), r)

	servers.Stop(2)
	_, err := r.ReadAt(make([]byte, 3), 0)
	require.ErrorIs(t, err, elliptics.ErrChecksum)
}

func TestReaderEndsWithItsContext(t *testing.T) {
	t.Parallel()
	servers, client := cluster(t, 1)
	s := client.NewSession(1)
	at(t, s, s.Key("k"), 100, "data", 1)
	ctx, cancel := context.WithCancel(t.Context())
	r, err := s.Open(ctx, s.Key("k"))
	cancel()
	require.NoError(t, err)
	servers.Fail(0, wire.CmdRead, -1, node.Fault{DropAnswer: true})
	_, err = io.ReadAll(r)
	require.ErrorIs(t, err, context.Canceled)
}
