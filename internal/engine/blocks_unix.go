//go:build unix

package engine

import (
	"os"
	"syscall"
)

// bytesOnDisk returns the disk space that is allocated to a file. It returns 0 for a sparse file,
// which here means that less than an eighth of expectedSize is allocated. If the allocated size is
// unknown, it returns expectedSize.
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
