//go:build unix

package engine

import (
	"os"
	"syscall"
)

// bytesOnDisk returns the disk space that is allocated to a file, or expectedSize if that is
// unknown. If less than an eighth of expectedSize is allocated, the file counts as sparse, and the
// result is 0.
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

func isWindowsDiskFull(error) bool { return false }
