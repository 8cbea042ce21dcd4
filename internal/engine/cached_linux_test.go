package engine

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// Data written with Change.Cold is dropped from the page cache, and is read back intact from the
// disk.
func TestColdDataLeavesThePageCache(t *testing.T) {
	dir := t.TempDir()
	data := pattern(1, 8<<20)
	if !dropsPages(t, dir, data) {
		t.Skip("this file system keeps files in memory")
	}
	s, err := Open(dir, Options{MinFree: 1, Logger: quiet})
	require.NoError(t, err)
	defer s.Close()
	c, err := s.Update(t.Context(), key(1), func(*Snapshot) (*Change, error) {
		return &Change{Data: [][]byte{data}, Size: uint64(len(data)), Cold: true}, nil
	})
	require.NoError(t, err)
	require.NoError(t, c.Wait(t.Context()))
	require.NoError(t, set(s, key(2), []byte("synced after the pages were dropped")))
	name, _ := c.Position()
	require.Less(t, cachedBytes(t, filepath.Join(dir, name)), len(data)/2)
	snap, err := s.Get(t.Context(), key(1))
	require.NoError(t, err)
	defer snap.Close()
	got := make([]byte, len(data))
	require.NoError(t, snap.ReadAt(got, 0))
	require.True(t, bytes.Equal(data, got))
}

// Of a cold record, CheckDisk reads little more than the cached pages, and finds damage in each.
func TestCheckDiskReadsOnlyCachedBlocks(t *testing.T) {
	dir := t.TempDir()
	data := pattern(1, 4<<20)
	if !dropsPages(t, dir, data) {
		t.Skip("this file system keeps files in memory")
	}
	disk, bytesRead := new(decayedDisk), 0
	s, err := Open(dir, Options{MinFree: 1, Logger: quiet, readDirect: func(g *segment, b []byte, pos uint64) error {
		bytesRead += len(b)
		return disk.read(g, b, pos)
	}})
	require.NoError(t, err)
	defer s.Close()
	require.NoError(t, set(s, key(1), data))
	snap, err := s.Get(t.Context(), key(1))
	require.NoError(t, err)
	defer snap.Close()
	e := snap.rec.extents[0]
	g, err := snap.segmentOf(e)
	require.NoError(t, err)
	fd := int(g.file.Fd())
	require.NoError(t, unix.Fadvise(fd, 0, 0, unix.FADV_RANDOM)) // no readahead
	cacheOnly := func(positions ...uint64) {
		require.NoError(t, errors.Join(unix.Fdatasync(fd), unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)))
		if mayBeCached(g.file, int64(e.pos), int64(frameSize(e.dataLen))) {
			t.Skip("the kernel has kept a busy page")
		}
		for _, pos := range positions {
			require.NoError(t, readFull(g, make([]byte, 1), pos))
		}
	}

	random := rand.New(rand.NewPCG(1, 0))
	anywhere := func() uint64 { return e.pos + random.Uint64N(frameSize(e.dataLen)) }
	for _, pos := range []uint64{e.pos, e.pos + frameSize(e.dataLen) - 1, anywhere(), anywhere()} {
		cacheOnly(pos, anywhere())
		disk.segment = 0
		bytesRead = 0
		require.NoError(t, s.CheckDisk(t.Context(), key(1)))
		require.Less(t, bytesRead, 5*blockSize)

		cacheOnly(pos, anywhere())
		disk.segment = e.segment
		disk.pos = pos
		require.ErrorIs(t, s.CheckDisk(t.Context(), key(1)), ErrOnlyCached, pos)
	}
}

// btrfs answers a direct read from the page cache unless every page of the buffer was written.
func TestAlignedBufferIsWritten(t *testing.T) {
	for page := range slices.Chunk(alignedBuffer(1<<20), directAlignment) {
		require.NotZero(t, slices.Max(page))
	}
}

// dropsPages reports whether the file system of a directory supports dropping files from the page
// cache.
func dropsPages(t *testing.T, dir string, data []byte) bool {
	f, err := os.CreateTemp(dir, "")
	require.NoError(t, err)
	defer os.Remove(f.Name())
	defer f.Close()
	_, err = f.Write(data)
	require.NoError(t, errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)))
	return cachedBytes(t, f.Name()) == 0
}

// cachedBytes returns how much of a file is in the page cache.
func cachedBytes(t *testing.T, path string) (n int) {
	f, err := os.Open(path)
	require.NoError(t, err)
	defer f.Close()
	info, err := f.Stat()
	require.NoError(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	require.NoError(t, err)
	defer func() { require.NoError(t, unix.Munmap(mapped)) }()
	pages := make([]byte, len(mapped)/os.Getpagesize()+1)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)), uintptr(unsafe.Pointer(&pages[0])))
	require.Zero(t, errno)
	for _, p := range pages {
		n += int(p&1) * os.Getpagesize()
	}
	return n
}
