//go:build !linux || !amd64

package clocktest

const isSupported = false

func hookClock() bool { return false }
