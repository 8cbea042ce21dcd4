package node

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// OpenOnDisk opens a node without listeners, whose group 1 is stored in a simulated file system.
func OpenOnDisk(dir string, disk vfs.FS, segmentSize int64) (*Node, error) {
	return Open(Config{
		Backends: []Backend{{Group: 1, Dir: dir}},
		MinFree:  1,
		engineOptions: func(_ Backend, opt *engine.Options) {
			opt.FS = disk
			opt.SegmentSize = segmentSize
		},
	})
}
