package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The node rebuilds an index that it finds corrupted while running.
func TestDamagedIndexIsRebuilt(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	const records = 3000
	name := func(i int) string { return fmt.Sprint("record ", i) }
	start := func() *Node { return startNode(t, func(cfg *Config) { cfg.Backends[0].Dir, cfg.Sync = dir, SyncNone }) }
	n := start()
	c := dial(t, n)
	for i := range records {
		require.Equal(t, wire.OK, c.write(name(i), wire.IOAttr{}, name(i)).Status)
	}
	require.NoError(t, n.Close())

	tables, err := filepath.Glob(filepath.Join(dir, "index", "*.sst"))
	require.NoError(t, err)
	for _, table := range tables {
		info, err := os.Stat(table)
		require.NoError(t, err)
		if info.Size() < 10_000 {
			continue
		}
		f, err := os.OpenFile(table, os.O_RDWR, 0)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte("damage"), info.Size()/2)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	c = dial(t, start())
	damaged := 0
	for i := range records {
		status, _, data := c.read(name(i), 0, 0, 0)
		if status == wire.OK {
			require.Equal(t, name(i), data)
			continue
		}
		damaged++
		require.NotEqual(t, wire.ErrNotFound, status, "a record that cannot be found is not one that is not there")
		require.NotEqual(t, wire.ErrChecksum, status, "nothing is lost")
		require.Eventually(t, func() bool {
			status, _, data := c.read(name(i), 0, 0, 0)
			return status == wire.OK && data == name(i)
		}, time.Minute, 10*time.Millisecond)
	}
	require.Positive(t, damaged)
}

// A slow startup can be canceled.
func TestStartCanBeCanceled(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, func(cfg *Config) { cfg.Backends[0].Dir = dir })
	c := dial(t, n)
	require.Equal(t, wire.OK, c.write("record", wire.IOAttr{}, "data").Status)
	require.NoError(t, n.Close())
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "index")))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	heard := func(_ Backend, opt *engine.Options) { // otherwise this short startup could finish before the cancellation
		select {
		case <-opt.Starting.Done():
		case <-time.After(10 * time.Second):
		}
	}
	_, err := Open(Config{Backends: []Backend{{ID: 1, Group: 1, Dir: dir}}, Logger: testLog(t), Starting: ctx, engineOptions: heard})
	require.ErrorIs(t, err, context.Canceled)
	c = dial(t, startNode(t, func(cfg *Config) { cfg.Backends[0].Dir = dir }))
	_, _, data := c.read("record", 0, 0, 0)
	require.Equal(t, "data", data)
}
