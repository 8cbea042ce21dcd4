package backend

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

var log = slog.New(slog.DiscardHandler)

func parameters(t *testing.T, m map[string]any) config.Parameters {
	t.Helper()
	p, err := config.ParseParameters(m)
	require.NoError(t, err)
	return p
}

// The setting storage.elliptics.embedded starts an in-process node that keeps its data in the given
// directory.
func TestEmbedded(t *testing.T) {
	p := parameters(t, map[string]any{"embedded": t.TempDir(), "sync": "none", "groups": "1 2"})
	ctx := context.Background()
	for round := range 2 {
		s, err := Open(t.Context(), p, log)
		require.NoError(t, err)
		require.NoError(t, s.WaitForTool(ctx))
		d, err := driver.New(ctx, s.Client, driver.Parameters(p.Driver), driver.Options{})
		require.NoError(t, err)
		if round == 0 {
			require.NoError(t, d.PutContent(ctx, "/f", []byte("x")))
		}
		b, err := d.GetContent(ctx, "/f")
		require.NoError(t, err)
		require.Equal(t, "x", string(b))

		_, err = Open(t.Context(), p, log)
		require.Error(t, err, "a second node on the same directory")
		beside, err := OpenForTool(t.Context(), p, log)
		require.NoError(t, err, "a tool talks to the node that runs")
		require.Nil(t, beside.Node)
		require.NoError(t, beside.Close())

		require.NoError(t, d.Close())
		require.NoError(t, s.Close())
	}
}

// The embedded node can also listen on TCP, and serves the registry the same way.
func TestEmbeddedListens(t *testing.T) {
	p := parameters(t, map[string]any{"embedded": t.TempDir(), "sync": "none", "listen": "127.0.0.1:0"})
	s, err := Open(t.Context(), p, log)
	require.NoError(t, err)
	require.NotContains(t, s.Node.Remote(), "unix:")
	nc, err := net.Dial("tcp", s.Node.Addr().String())
	require.NoError(t, err)
	require.NoError(t, nc.Close())
	require.NoError(t, s.Client.Wait(t.Context(), 1))
	beside, err := OpenForTool(t.Context(), p, log)
	require.NoError(t, err)
	require.NoError(t, beside.Client.Wait(t.Context(), 1))
	require.NoError(t, beside.Close())
	require.NoError(t, s.Close())
}

func TestSyncModeReachesNode(t *testing.T) {
	for value, want := range map[string]node.SyncMode{"": node.SyncAlways, "always": node.SyncAlways, "interval": node.SyncInterval, "none": node.SyncNone} {
		m := map[string]any{"embedded": t.TempDir()}
		if value != "" {
			m["sync"] = value
		}
		cfg, err := nodeConfig(parameters(t, m), log)
		require.NoError(t, err)
		require.Equal(t, want, cfg.Sync)
	}
}

// If no node serves a group, the error names the group and explains the consequences. The same
// applies to a group that may be on an unreachable node.
func TestMissingGroups(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2, 3)
	open := func(groups string) *Storage {
		s, err := Open(t.Context(), parameters(t, map[string]any{"nodes": c.Remotes(), "groups": groups, "checktimeout": "500ms"}), log)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}
	s := open("1 2 3")
	require.NoError(t, s.CheckGroups(t.Context()))
	require.Empty(t, s.MissingGroups())

	err := open("1 2 4").CheckGroups(t.Context())
	var missing *GroupsError
	require.ErrorAs(t, err, &missing)
	require.Equal(t, []uint32{4}, missing.Groups)
	require.ErrorContains(t, err, "no node has group 4 of storage.elliptics.groups: writes get 2 copies instead of 3")
	require.ErrorContains(t, open("1 5 4").CheckGroups(t.Context()), "no node has group 5, 4 of storage.elliptics.groups: 2 of 3 are needed")

	c.Stop(2)
	require.Eventually(t, func() bool { return len(s.MissingGroups()) == 1 }, 30*time.Second, 10*time.Millisecond)
	require.ErrorContains(t, s.CheckGroups(t.Context()), "no node that can be reached has group 3 of storage.elliptics.groups (unreachable: "+c.Remotes()[2])
	c.Restart(2)
	require.Eventually(t, func() bool { return len(s.MissingGroups()) == 0 }, 30*time.Second, 10*time.Millisecond)
}

func TestReasonForClockSkew(t *testing.T) {
	now := time.Date(2026, 11, 28, 1, 2, 3, 0, time.UTC)
	for ahead, words := range map[time.Duration]string{365 * 24 * time.Hour: "365 days", 3 * time.Hour: "3 hours", 11 * time.Minute: "11 minutes"} {
		err := &quorum.ClockError{Record: "tag:r:v", Timestamp: format.Timestamp(now.Add(ahead).UnixNano()), Now: now}
		reason := Reason(fmt.Errorf("wrapped: %w", err))
		require.Contains(t, reason, "tag:r:v was written "+words+" ahead of this registry's clock, which says 2026-11-28T01:02:03Z")
		require.Contains(t, reason, "fsck --rewrite-future")
	}
}

// While one group is unreachable, a request that needs every group gets status 503. That is the
// same status that other requests get when a majority of the groups is unreachable.
func TestReasonForUnreachableGroup(t *testing.T) {
	err := fmt.Errorf("decide ballot:r:v1: %w", quorum.ErrGroupUnavailable)
	require.Equal(t, "a group does not answer, and this needs all of them", Reason(err))
	require.Empty(t, Reason(io.ErrUnexpectedEOF))
}

// Content on the embedded node, or on another local node, is read directly without requests. A
// corrupted byte is still detected before it is sent.
func TestLocalContent(t *testing.T) {
	t.Run("embedded", func(t *testing.T) {
		dir := t.TempDir()
		testContentOfThisMachine(t, dir, map[string]any{"embedded": dir, "sync": "none"})
	})
	t.Run("another node", func(t *testing.T) {
		if runtime.GOOS != "linux" {
			t.Skip("only Linux reads the files of another node")
		}
		dir := t.TempDir()
		other, err := Open(t.Context(), parameters(t, map[string]any{"embedded": dir, "sync": "none", "listen": "127.0.0.1:0"}), log)
		require.NoError(t, err)
		defer other.Close()
		testContentOfThisMachine(t, dir, map[string]any{"nodes": other.Node.Remote(), "groups": "1"})
	})
}

func testContentOfThisMachine(t *testing.T, dir string, storage map[string]any) {
	s, err := Open(t.Context(), parameters(t, storage), log)
	require.NoError(t, err)
	defer s.Close()
	require.NoError(t, s.WaitForTool(t.Context()))
	data := make([]byte, 6<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	w := s.Store().NewWriter(t.Context(), "big")
	_, err = w.Write(data)
	require.NoError(t, err)
	content, inline, err := w.Flush(t.Context())
	require.NoError(t, err)
	ts := s.Store().Now()
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: "big", Content: content, Inline: inline}
	require.NoError(t, s.Store().Write(t.Context(), rec))

	_, err = s.groups.OpenLocal(t.Context(), 1, format.ChunkKey(content.Extents[0].ID, 0), 4<<20)
	require.NoError(t, err)
	read := func() ([]byte, error) {
		r := s.Store().Reader(t.Context(), rec, 0, -1)
		defer r.Close()
		var got bytes.Buffer
		_, err := r.WriteTo(&got)
		return got.Bytes(), err
	}
	got, err := read()
	require.NoError(t, err)
	require.True(t, bytes.Equal(data, got))

	const changed = 5 << 20
	flipped := 0
	require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".seg" {
			return err
		}
		b, err := os.ReadFile(path)
		require.NoError(t, err)
		if at := bytes.Index(b, data[changed:changed+100]); at >= 0 {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte{^b[at]}, int64(at))
			require.NoError(t, err)
			require.NoError(t, f.Close())
			flipped++
		}
		return nil
	}))
	require.Equal(t, 1, flipped)
	got, err = read()
	require.Error(t, err)
	require.LessOrEqual(t, len(got), changed)
	require.True(t, bytes.HasPrefix(data, got))
}

// A cluster member must recover lost data from its peers, so Open refuses the AcceptLoss parameter
// for a member.
func TestClusterAcceptsNoLoss(t *testing.T) {
	dir := t.TempDir()
	_, err := Open(t.Context(), config.Parameters{Embedded: dir, Cluster: []string{"one"}, Secret: "secret", AcceptLoss: true}, slog.New(slog.DiscardHandler))
	require.ErrorContains(t, err, "would let this machine diverge")
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, files)
}
