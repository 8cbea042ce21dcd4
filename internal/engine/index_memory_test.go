package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMemtableGrowsWithTheIndex(t *testing.T) {
	longtest.Skip(t)
	s := newStore(t, Options{FS: vfs.NewMem()})
	// flushes writes about 3 MiB to an index with the given number of records.
	flushes := func(records int64) (early int) {
		for i := range 200 {
			b := s.index.begin()
			b.records = records
			for j := range 100 {
				b.set(key(100*i+j), &record{version: 1, segment: 1, base: []uint64{1}})
			}
			require.NoError(t, b.commit(position{}))
			s.index.limitMemtable(b)
			if s.index.limiter.written == 0 {
				<-s.index.limiter.flushed
				early++
			}
		}
		return early
	}
	require.Positive(t, flushes(smallIndex-1))
	require.LessOrEqual(t, s.index.db.(pebbleDB).Metrics().MemTable.Size, uint64(2<<20))
	require.Zero(t, flushes(smallIndex))
}
