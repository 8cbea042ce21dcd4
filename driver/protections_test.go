package driver_test

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"testing"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// openOn returns a driver on simulated groups.
func openOn(t *testing.T, groups kv.Store, mode driver.Mode) *driver.Driver {
	d, err := driver.NewOn(groups, mode)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d
}

// fillingDisks refuses the writes whose priority is too low for the remaining space.
type fillingDisks struct {
	*kvtest.Mem
	needed atomic.Uint32 // a kv.Priority
}

func (s *fillingDisks) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if uint32(kv.PriorityOf(ctx)) < s.needed.Load() {
		return kv.ErrNoSpace
	}
	return s.Mem.Write(ctx, group, key, w)
}

func TestFullDiskStopsOnlyPushes(t *testing.T) {
	t.Parallel()
	ctx, disks := t.Context(), &fillingDisks{Mem: kvtest.NewMem(1, 2, 3)}
	registry, collector := openOn(t, disks, driver.Serve), openOn(t, disks, driver.Collect)
	for _, p := range []string{"/deleted/file", "/collected/file"} {
		require.NoError(t, registry.PutContent(ctx, p, random(1, 200_000)))
	}
	for n := range 2 {
		begin(t, registry, n)
		w := writer(t, registry, upload(n, "data"), true)
		write(t, w, random(2, 200_000))
		require.NoError(t, w.Close())
	}

	disks.needed.Store(uint32(kv.PriorityReserve))
	require.ErrorContains(t, registry.PutContent(ctx, "/new", nil), "garbage-collect --now")
	require.NoError(t, registry.Delete(ctx, "/deleted"))
	require.NoError(t, writer(t, registry, upload(0, "data"), true).Cancel(ctx))
	require.NoError(t, registry.Delete(ctx, upload(1, "")), "the purge of an upload")
	require.Empty(t, listOf(t, registry, uploadsOfHello))

	disks.needed.Store(uint32(kv.PriorityReclaim))
	require.NoError(t, collector.Delete(ctx, "/collected"))
}

// The retries of a layer that does not fit must not keep the disk full.
func TestRefusedUploadLeavesNoChunks(t *testing.T) {
	t.Parallel()
	disks := &fillingDisks{Mem: kvtest.NewMem(1)}
	d := openOn(t, disks, driver.Serve)
	begin(t, d, 1)
	w := writer(t, d, upload(1, "data"), true)
	write(t, w, random(1, 1<<20))
	require.NotEmpty(t, disks.Keys(1, "chunk:"))
	disks.needed.Store(uint32(kv.PriorityReserve))
	_, _ = w.Write(random(2, 1<<20)) // Chunks are sent in the background, so only Close must fail.
	require.ErrorIs(t, w.Close(), kv.ErrNoSpace)
	require.Empty(t, disks.Keys(1, "chunk:"))
}

func TestErrorsNameTheirRemedy(t *testing.T) {
	t.Parallel()
	for cause, remedy := range map[error]string{
		wire.ErrInvalid: kv.RemedyRejected, wire.ErrNoSpace: kv.RemedyFullServer, wire.ErrReadOnly: "restart the server",
	} {
		groups := kvtest.NewMem(1, 2, 3)
		d := openOn(t, groups, driver.Collect)
		put(t, d, "/dir/file")
		groups.SetFaults(func(group uint32, _, _ string) (before, after error) {
			if group == 3 {
				return cause, nil
			}
			return nil, nil
		}, nil)
		_, err := d.GetContent(t.Context(), "/dir/file")
		require.ErrorContains(t, err, remedy)
		require.ErrorContains(t, d.Walk(t.Context(), "/dir", func(storagedriver.FileInfo) error { return nil }), remedy)
		require.ErrorContains(t, d.Delete(t.Context(), "/dir"), remedy)
	}
}

func uploadsShareMemory(t *testing.T) {
	const limit = 16 << 20
	d := open(t, ellipticstest.Start(t), map[string]any{"writememory": limit})
	content := random(1, 3<<20)
	var writers []storagedriver.FileWriter
	for n := range 6 {
		writers = append(writers, writer(t, d, fmt.Sprint("/", n), false))
		write(t, writers[n], content)
		require.Positive(t, d.Stats().Uploads.Used)
		require.LessOrEqual(t, d.Stats().Uploads.Used, int64(limit))
	}
	for _, w := range writers {
		require.NoError(t, w.Commit(t.Context()))
	}
	require.Equal(t, content, get(t, d, "/5"))
}

func downloadsShareMemory(t *testing.T) {
	const limit = 16 << 20
	d := open(t, ellipticstest.Start(t), map[string]any{"readmemory": limit})
	require.NoError(t, d.PutContent(t.Context(), "/f", random(1, 200_000)))
	r, err := d.Reader(t.Context(), "/f", 0)
	require.NoError(t, err)
	defer r.Close()
	_, err = io.ReadFull(r, make([]byte, 1))
	require.NoError(t, err)
	require.Positive(t, d.Stats().Downloads.Used)
	require.EqualValues(t, limit, d.Stats().Downloads.Limit)
}
