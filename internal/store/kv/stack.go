package kv

import "runtime"

// GrowStack grows the stack of a new goroutine to the 8 KiB that a request to a group needs. Call
// it first in such a goroutine. The runtime would otherwise grow the stack twice in the middle of
// the request. Growing a stack costs more at that point, because the runtime must copy and adjust
// every frame on it.
//
//go:noinline
func GrowStack() {
	var frame [5 << 10]byte
	runtime.KeepAlive(&frame)
}
