package sendfile

import (
	"errors"
	"io"
	"sync/atomic"
)

// ErrDeclined means that the caller must read, verify, and write the remaining bytes itself.
var ErrDeclined = errors.New("the content cannot be sent from the page cache")

// File is a stored value that may lie in one piece in a file.
type File interface {
	// WithFile calls f with the file's descriptor and the value's offset in the file, or does
	// nothing if the value is no longer there. Every call passes the same place.
	WithFile(f func(fd uintptr, offset int64))
}

// Content is a part of a File that consists of checksummed blocks.
type Content struct {
	File      File
	Start     int // the offset of the first block in the value
	Size      int // in bytes
	BlockSize int // in bytes; the last block may be shorter
	// Check verifies consecutive whole blocks.
	Check func(firstBlock int, blocks []byte) error
}

// MaxPiece is the largest useful length of a Piece, in bytes. It is the size of the pipes.
const MaxPiece = 1 << 20

// Sender is a writer that may be able to pass a Piece to its socket.
type Sender interface {
	// CanSend reports whether the bytes reach a socket unchanged.
	CanSend() bool
	// Send is like Piece.SendTo. It may be called only if CanSend is true.
	Send(p *Piece) (int64, error)
}

// SenderOf returns w as a Sender, or nil if w cannot send a Piece.
func SenderOf(w io.Writer) Sender {
	if s, ok := w.(Sender); ok && s.CanSend() {
		return s
	}
	return nil
}

var bytesSent atomic.Int64

// BytesSent returns how many bytes this process has sent from the page cache. Clients see no
// difference, so only this number tells which path the downloads take.
func BytesSent() int64 { return bytesSent.Load() }
