//go:build full

package damage

import (
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const sectorSize = 4096

type byteRange struct {
	from, to     int64
	hasRecovered atomic.Bool
}

// badSectors maps the path of a file to a *byteRange that cannot be read. Later appends to that
// sector are readable, because a disk replaces a bad sector when it is written.
var badSectors sync.Map

// faultyFS is the real file system, except that reads of badSectors fail with EIO.
type faultyFS struct{ vfs.FS }

func (f faultyFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	return withBadSector(name, file), err
}

func (f faultyFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, category, opts...)
	return withBadSector(name, file), err
}

// Rename leaves a bad sector behind, because a new file under the old name has other sectors.
func (f faultyFS) Rename(from, to string) error {
	for name := range badSectors.Range {
		if name == to || filepath.Dir(name.(string)) == to {
			badSectors.Delete(name)
		}
	}
	return f.FS.Rename(from, to)
}

// The engine writes data files of smallFileSize bytes on a disk of smallDiskSize bytes.
const (
	smallDiskSize = 32 << 20
	smallFileSize = 256 << 10
)

// smallDisks is the set of the directories whose disk seems to have smallDiskSize bytes.
var smallDisks sync.Map

func (f faultyFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	if _, isSmall := smallDisks.Load(dir); isSmall {
		return vfs.DiskUsage{TotalBytes: smallDiskSize, AvailBytes: smallDiskSize}, nil
	}
	return f.FS.GetDiskUsage(dir)
}

type faultyFile struct {
	vfs.File
	name     string
	bad      *byteRange // nil if the file is intact
	position int64
}

func withBadSector(name string, file vfs.File) vfs.File {
	if file == nil {
		return nil
	}
	stored, _ := badSectors.Load(name)
	bad, _ := stored.(*byteRange)
	return &faultyFile{File: file, name: name, bad: bad}
}

// Fd keeps the engine from bypassing ReadAt, and from examining the real page cache.
func (*faultyFile) Fd() uintptr { return vfs.InvalidFd }

func (f *faultyFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	isBad := f.bad != nil && !f.bad.hasRecovered.Load()
	if isBad && n > 0 && offset < f.bad.to && offset+int64(n) > f.bad.from {
		n = int(max(0, f.bad.from-offset))
		clear(b[n:])
		err = &fs.PathError{Op: "read", Path: f.name, Err: syscall.EIO}
	}
	return n, err
}

func (f *faultyFile) Read(b []byte) (int, error) {
	n, err := f.ReadAt(b, f.position)
	f.position += int64(n)
	return n, err
}

type fault string

const (
	unreadable fault = "unreadable"
	zeroed     fault = "zeroed"
	flipped    fault = "flipped"
)

// sector is a place in a file, whose name is relative to the data directory.
type sector struct {
	file   string
	offset int64
}

func (s sector) isInIndex() bool { return filepath.Ext(s.file) != ".seg" }

// sectorsOf returns all sectors of the data files, followed by those of the index's tables.
func sectorsOf(t *testing.T, dir string) (all []sector) {
	for _, pattern := range []string{"group-1/*.seg", "group-1/index/*.sst"} {
		files, err := fs.Glob(os.DirFS(dir), pattern)
		require.NoError(t, err)
		require.NotEmpty(t, files, pattern)
		for _, file := range files {
			size := len(filetest.Read(t, filepath.Join(dir, file)))
			for offset := 0; offset < size; offset += sectorSize {
				all = append(all, sector{file, int64(offset)})
			}
		}
	}
	return all
}

// recover makes an unreadable sector readable again.
func (s sector) recover(dir string) {
	bad, _ := badSectors.Load(filepath.Join(dir, s.file))
	bad.(*byteRange).hasRecovered.Store(true)
}

func (s sector) damage(t *testing.T, dir string, how fault) {
	path := filepath.Join(dir, s.file)
	content := []byte(filetest.Read(t, path))
	part := content[s.offset:min(int(s.offset)+sectorSize, len(content))]
	switch how {
	case unreadable:
		badSectors.Store(path, &byteRange{from: s.offset, to: s.offset + int64(len(part))})
	case zeroed:
		clear(part)
	case flipped:
		random := rand.New(rand.NewPCG(seedtest.First(1), uint64(s.offset)))
		part[random.IntN(len(part))] ^= 1 << random.IntN(8)
	}
	require.NoError(t, os.WriteFile(path, content, 0o600))
}
