package engine

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// bytesOnDisk returns the disk space that is allocated to a file. That is its size, because Windows
// makes a file sparse only on request.
func bytesOnDisk(info os.FileInfo, _ int64) int64 { return info.Size() }

func isWindowsDiskFull(err error) bool {
	return errors.Is(err, windows.ERROR_DISK_FULL) || errors.Is(err, windows.ERROR_HANDLE_DISK_FULL) || errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED)
}
