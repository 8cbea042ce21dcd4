//go:build !linux

package export

// syncAll does nothing on this system, because the syncfs system call, which syncs a whole file
// system, exists only on Linux.
func syncAll(string) error { return nil }
