package fileversion

import (
	"os"
	"syscall"
)

// changeTime returns the time of the inode's last change, which no program can set.
func changeTime(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctim.Nano() }
