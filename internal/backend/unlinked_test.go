package backend

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNodeWithoutItsFilesIsReadOnly(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s, err := Open(t.Context(), parameters(t, map[string]any{"embedded": dir, "sync": "none", "waittimeout": "1m"}), log)
	require.NoError(t, err)
	defer s.Close()
	ctx, stop := context.WithCancel(t.Context())
	var guard sync.WaitGroup
	guard.Go(func() { GuardFiles(ctx, s.Node, 10*time.Millisecond, log) })
	defer guard.Wait()
	defer stop()
	write := func() error { return s.Store().Save(ctx, "elliptics-registry:test", []byte("content")) }
	require.NoError(t, write())

	segments, err := filepath.Glob(filepath.Join(dir, "*", "*.seg"))
	require.NoError(t, err)
	require.NotEmpty(t, segments)
	require.NoError(t, os.Rename(segments[0], segments[0]+".moved"))
	require.Eventually(t, func() bool { return write() != nil }, time.Minute, 10*time.Millisecond)
	require.Equal(t, []uint32{1}, s.ReadOnlyGroups())

	require.NoError(t, os.Rename(segments[0]+".moved", segments[0]))
	require.Eventually(t, func() bool { return write() == nil }, time.Minute, 10*time.Millisecond)
}
