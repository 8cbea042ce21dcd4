package engine

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// terabyteFS is a file system that reports a size of 1 TiB.
type terabyteFS struct{ vfs.FS }

func (terabyteFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

func TestBudgetShrinksSegmentsAndReserve(t *testing.T) {
	for _, c := range []struct{ budget, existing, segment int64 }{
		{budget: 0, segment: 256 << 20},
		{budget: 64 << 20, segment: 8 << 20},
		{budget: 1 << 30, segment: 64 << 20},
		{budget: 200 << 30, segment: 256 << 20},
		{budget: 64 << 20, existing: 100 << 20, segment: 100 << 20},
	} {
		dir := t.TempDir()
		file := filepath.Join(dir, segmentName(1, 1))
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		require.NoError(t, os.Truncate(file, c.existing))
		opt := Options{FS: terabyteFS{vfs.Default}, Budget: c.budget}
		opt.setSizes(dir)
		require.Equal(t, c.segment, opt.SegmentSize, "%+v", c)
		require.Equal(t, min(reserveSegments*c.segment, maxDefaultReserve), opt.MinFree, "%+v", c)
	}
}
