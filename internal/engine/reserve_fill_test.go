package engine

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// slowReserveFS cannot preallocate reserve files, and calls beforeWrite for each write to one.
type slowReserveFS struct {
	vfs.FS
	beforeWrite func()
}

type slowReserveFile struct {
	vfs.File
	beforeWrite func()
}

func (f slowReserveFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err == nil && strings.Contains(name, ReservePrefix) {
		file = slowReserveFile{file, f.beforeWrite}
	}
	return file, err
}

func (slowReserveFile) Preallocate(int64, int64) error { return syscall.EOPNOTSUPP }

func (f slowReserveFile) Write(p []byte) (int, error) {
	f.beforeWrite()
	return f.File.Write(p)
}

func TestWritesLeaveRoomForUnfinishedReserve(t *testing.T) {
	const reserve, room = 2 << 20, 3 << 20
	disk := newFaultFS(newMemFS(), 1)
	disk.free(room)
	disk.set(fault{full: true, err: syscall.ENOSPC}, 0)
	var writes atomic.Int32
	halfway, resume := make(chan struct{}), make(chan struct{})
	fs := slowReserveFS{disk, func() {
		if writes.Add(1) == 2 {
			close(halfway)
			<-resume
		}
	}}
	s := newStore(t, Options{FS: fs, SegmentSize: 64 << 10, MinFree: reserve, Logger: quiet})
	defer close(resume)
	<-halfway

	stored := 0
	var err error
	within(t, time.Minute, "writing beside the filling", func() {
		for err == nil {
			err = set(s, key(stored), pattern(stored, 30_000))
			stored += 30_000
		}
	})
	require.ErrorIs(t, err, ErrNoSpace)
	require.InDelta(t, room-reserve, stored, 100_000)
}

func TestStopInterruptsFilling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := slowReserveFS{newFaultFS(newMemFS(), 1), func() { time.Sleep(time.Second) }}
		require.NoError(t, fs.MkdirAll("store", 0o700))
		r := newDiskReserve(fs, "store", 16<<20, quiet)
		ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
		defer stop()
		r.refill(ctx)
		files, err := fs.List("store")
		require.NoError(t, err)
		require.Equal(t, []string{ReservePrefix + "1"}, files, "only the finished file stays")

		r.refill(t.Context())
		require.Zero(t, r.missing())
		require.NotZero(t, r.fileSize)
	})
}
