//go:build !linux

package engine

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func readCached(vfs.File, []byte, int64) bool { return false }

func dropCached(vfs.File, int64, int64) {}

func startWriteback(vfs.File, int64, int64) {}

func evictPage(vfs.File, int64) bool { return true }

func mayBeCached(vfs.File, int64, int64) bool { return true }

func readDirect(*segment, []byte, uint64) error { return errors.ErrUnsupported }
