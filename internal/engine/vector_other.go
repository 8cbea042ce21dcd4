//go:build !linux

package engine

import "github.com/cockroachdb/pebble/v2/vfs"

func writeParts(f vfs.File, parts [][]byte, pos int64) error { return writeEach(f, parts, pos) }
