//go:build !linux || race

package cork

import "net"

// tryWrite leaves everything to the caller's ordinary write. The race detector needs that write to
// learn that a response precedes its arrival.
func tryWrite(net.Conn, []byte, []byte) (sent int) { return 0 }
