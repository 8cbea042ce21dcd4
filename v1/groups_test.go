package v1_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

// threeGroups returns a store on three groups with one node each.
func threeGroups(t *testing.T) (*ellipticstest.Cluster, *elliptics.Session, *v1.Store) {
	c := ellipticstest.Start(t, 1, 2, 3)
	session := connect(t, c.Remotes()).NewSession(1, 2, 3).WithNamespace("DOCKER")
	return c, session, v1.New(session)
}

// One of three groups may be unreachable. After it recovers, its outdated records and listings are
// not used.
func TestUnreachableGroup(t *testing.T) {
	c, session, s := threeGroups(t)
	ctx := deadline(t)
	require.NoError(t, s.Put(ctx, "dir/old", []byte("old")))
	require.NoError(t, s.Put(ctx, "dir/changed", []byte("before")))
	c.Stop(0)
	require.NoError(t, s.Put(ctx, "dir/changed", []byte("after")))
	require.NoError(t, s.Put(ctx, "dir/new", []byte("new")))
	err := s.Remove(ctx, "dir/old")
	require.ErrorContains(t, err, "group 1 may still have the file")
	c.Restart(0)
	require.Eventually(t, func() bool {
		_, err := session.WithGroups(1).Lookup(ctx, session.Key("dir/changed"))
		return err == nil
	}, waitTimeout, 10*time.Millisecond, "group 1 was not taken back")

	require.Equal(t, "after", string(contentOf(t, s, "dir/changed")))
	require.NoError(t, s.Remove(ctx, "dir/old"))
	require.Equal(t, []string{"dir/changed", "dir/new"}, listOf(t, s, "dir"))
}

// Without a majority, writes fail, and no file is reported as missing.
func TestUnreachableMajority(t *testing.T) {
	c, _, s := threeGroups(t)
	ctx := deadline(t)
	c.Stop(0)
	c.Stop(1)
	_, err := s.Get(ctx, "missing")
	require.Error(t, err)
	require.NotErrorIs(t, err, v1.ErrNotExist)
	_, err = s.Exists(ctx, "missing")
	require.Error(t, err)
	_, err = s.List(ctx, "")
	require.ErrorContains(t, err, "1 of 3 groups answered, 2 needed")
	err = s.Put(ctx, "file", []byte("x"))
	require.Error(t, err)
	require.NotErrorIs(t, err, v1.ErrNotExist)
}

// A group that missed a part of a stream receives no further parts and is never read.
func TestGroupMissesPart(t *testing.T) {
	c, session, s := threeGroups(t)
	ctx := deadline(t)
	content := make([]byte, 1<<20)
	_, _ = rand.Read(content)
	key, seen := session.Key("stream"), 0
	c.FailIf(0, 1, node.Fault{Status: wire.ErrNoSpace}, func(h wire.Header) bool {
		if h.Command == wire.CmdWrite && h.ID == key {
			seen++
		}
		return seen == 3
	})
	n, err := s.PutStream(ctx, "stream", bytes.NewReader(content))
	require.NoError(t, err)
	require.EqualValues(t, len(content), n)
	for range 3 {
		got := contentOf(t, s, "stream")
		require.True(t, bytes.Equal(content, got))
	}
	rec, err := session.WithGroups(1).Read(ctx, key, 0, 0)
	require.NoError(t, err)
	require.True(t, bytes.Equal(content[:256<<10], rec.Data), "it has the parts before the failure")

	// The stream fails if a majority of the groups fails.
	for i := range 2 {
		c.FailIf(i, -1, node.Fault{Status: wire.ErrNoSpace}, func(h wire.Header) bool {
			return h.Command == wire.CmdWrite && h.ID == session.Key("other")
		})
	}
	_, err = s.PutStream(ctx, "other", bytes.NewReader(content))
	require.ErrorIs(t, err, elliptics.ErrNoSpace)
}

// If a group fails during a read, the reader continues with another one, and never mixes two
// versions of a file.
func TestReaderFailsOver(t *testing.T) {
	c, session, s := threeGroups(t)
	ctx := deadline(t)
	content := make([]byte, 9<<20)
	_, _ = rand.Read(content)
	_, err := session.Write(ctx, session.Key("file"), elliptics.Write{Data: [][]byte{content}})
	require.NoError(t, err)
	reads := 0
	failing := c.FailIf(0, -1, node.Fault{Status: wire.ErrChecksum}, func(h wire.Header) bool {
		if h.Command == wire.CmdRead {
			reads++
		}
		return h.Command == wire.CmdRead && reads > 1
	})
	got := contentOf(t, s, "file")
	require.True(t, bytes.Equal(content, got))
	require.Positive(t, failing.Hits())
	failing.Stop()

	r, err := s.Open(ctx, "file", 0, -1)
	require.NoError(t, err)
	defer r.Close()
	_, err = io.ReadFull(r, make([]byte, 100))
	require.NoError(t, err)
	content[8<<20] ^= 1
	_, err = session.Write(ctx, session.Key("file"), elliptics.Write{Data: [][]byte{content}})
	require.NoError(t, err)
	_, err = io.ReadAll(r)
	require.ErrorIs(t, err, v1.ErrChanged)
}

// A file that is damaged in every group causes a DamageError.
func TestDamagedEverywhere(t *testing.T) {
	c, session, s := threeGroups(t)
	ctx := deadline(t)
	require.NoError(t, s.Put(ctx, "file", []byte("some content")))
	for i := range c.Len() {
		c.FailIf(i, -1, node.Fault{Status: wire.ErrChecksum}, func(h wire.Header) bool {
			return h.Command == wire.CmdRead && h.ID == session.Key("file")
		})
	}
	_, err := s.Get(ctx, "file")
	var damage *v1.DamageError
	require.ErrorAs(t, err, &damage)
	require.ErrorIs(t, err, elliptics.ErrChecksum)
	require.NotErrorIs(t, err, v1.ErrNotExist)
}
