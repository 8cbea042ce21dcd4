//go:build !linux

package sendfile

import "syscall"

// Piece is a verified range of a Content. Only Linux has any.
type Piece struct{}

// Verify always returns ErrDeclined.
func (Content) Verify(int, int, []byte) (*Piece, error) { return nil, ErrDeclined }

// Len returns 0.
func (*Piece) Len() int64 { return 0 }

// SendTo always returns ErrDeclined.
func (*Piece) SendTo(syscall.RawConn) (int64, error) { return 0, ErrDeclined }

// Supports reports whether content in the given file can be sent, which needs Linux.
func Supports(uintptr) bool { return false }
