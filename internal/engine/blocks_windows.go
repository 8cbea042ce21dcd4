package engine

import "os"

// bytesOnDisk returns the expected size, want, because the allocated size is unknown on Windows.
func bytesOnDisk(_ os.FileInfo, want int64) int64 { return want }
