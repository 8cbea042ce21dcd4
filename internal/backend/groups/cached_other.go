//go:build !linux

package groups

func readCached(string, []byte, int64) bool { return false }

func canRead(string) bool { return false }
