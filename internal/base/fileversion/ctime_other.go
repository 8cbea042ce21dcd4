//go:build !linux

package fileversion

import "os"

func changeTime(os.FileInfo) int64 { return 0 }
