//go:build unix

package engine

import (
	"os"
	"syscall"
)

// bytesOnDisk returns the disk space that is allocated to a file. If less than an eighth of the
// expected size is allocated, as in a sparse file, the result is 0. If the allocated size is
// unknown, the result is the expected size.
func bytesOnDisk(info os.FileInfo, expectedSize int64) int64 {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return expectedSize
	}
	if n := st.Blocks * 512; n >= expectedSize/8 {
		return n
	}
	return 0
}
