package engine

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// tableFS counts the reads of the index's tables.
type tableFS struct {
	vfs.FS
	reads atomic.Int64
}

type tableFile struct {
	vfs.File
	fs *tableFS
}

func (f *tableFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, o...)
	if err != nil || !isTable(name) {
		return file, err
	}
	return tableFile{file, f}, nil
}

func (f tableFile) ReadAt(p []byte, off int64) (int, error) {
	f.fs.reads.Add(1)
	return f.File.ReadAt(p, off)
}

// Looking up a missing key reads nothing from the disk, because the index's Bloom filters are in
// memory.
func TestMissingKeysAreNotRead(t *testing.T) {
	racetest.SkipSequential(t)
	const records = 20_000
	fs := &tableFS{FS: vfs.NewMem()}
	s := newStore(t, Options{FS: fs})
	b := s.index.begin()
	for i := range records {
		b.set(key(2*i), &record{version: 1, segment: 1, base: []uint64{1}})
	}
	require.NoError(t, b.commit(position{}))
	require.NoError(t, s.index.flush(t.Context()))
	db := s.index.db.(pebbleDB)
	require.NoError(t, db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	require.Positive(t, db.Metrics().Levels[6].TablesCount)
	before := fs.reads.Load()
	for i := range 2000 {
		r, err := s.index.read(key(2*(i*7919%records) + 1)) // visit the keys out of order
		require.NoError(t, err)
		require.Nil(t, r)
	}
	require.Less(t, fs.reads.Load()-before, int64(100), "reads for 2000 keys")
	r, err := s.index.get(key(20))
	require.NoError(t, err)
	require.NotNil(t, r)
}
