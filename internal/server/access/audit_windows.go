package access

import "os"

func openLog(path string) (*os.File, error) { return os.OpenFile(path, logFlags, 0o640) }
