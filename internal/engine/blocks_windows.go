package engine

import "os"

// bytesOnDisk returns want: the allocated size is unknown on Windows.
func bytesOnDisk(_ os.FileInfo, want int64) int64 { return want }
