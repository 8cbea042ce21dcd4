//go:build !(linux || darwin || freebsd || windows)

package claim

func mountKind(string) string { return "" }
