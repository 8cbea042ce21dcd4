//go:build unix

package engine

import (
	"os"
	"syscall"
)

// bytesOnDisk returns the allocated size of a file. The parameter want is the expected size. The result is 0 if the
// allocated size is much less than that, and the expected size if the allocated size is unknown.
func bytesOnDisk(info os.FileInfo, want int64) int64 {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return want
	}
	if n := st.Blocks * 512; n >= want/8 {
		return n
	}
	return 0
}
