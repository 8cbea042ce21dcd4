//go:build !linux

package engine

import "github.com/cockroachdb/pebble/v2/vfs"

func readCached(vfs.File, []byte, int64) bool { return false }

func dropCached(vfs.File, int64, int64) {}

func evictPage(vfs.File, int64) bool { return true }
