//go:build unix

package engine

import (
	"os"
	"syscall"
)

// bytesOnDisk returns the allocated size of a file. It returns 0 if that is much less
// than want, and want if it is unknown.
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
