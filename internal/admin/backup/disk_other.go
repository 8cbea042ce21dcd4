//go:build !linux

package backup

import "os"

func lock(*os.File) (bool, error) { return true, nil }

// syncAll does nothing, because only Linux has syncfs.
func syncAll(string) error { return nil }
