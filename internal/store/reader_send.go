package store

import (
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
)

const (
	// minSend is the number of bytes below which a copy is cheaper than package sendfile.
	minSend = 128 << 10
	// sendPause is how many bytes take the ordinary path after package sendfile has declined. Each
	// attempt may waste the verification of a piece.
	sendPause = 8 * sendfile.MaxPiece
)

// sendLocal lets the kernel send the embedded node's content from the page cache, until the end or
// until that is declined. It returns only errors of the client. The ordinary path continues at the
// same offset, where it meets any error of the storage again, and handles it.
func (r *Reader) sendLocal(to sendfile.Sender) (sent int64, err error) {
	n := &r.local
	// Until a fallback to requests, r.next is the client's offset, and no timer or fetch uses it.
	if r.err != nil || r.rec.Evicted != nil || n.disabled || r.next < n.sendFrom || r.left < minSend {
		return 0, nil
	}
	r.mu.Lock()
	r.finishWindow()
	r.delivered = time.Time{}
	r.mu.Unlock()
	size := sendfile.MaxPiece
	for r.left > 0 {
		bulk.Yield(r.ctx)
		k, err := r.sendPiece(to, size)
		r.next += k
		r.left -= k
		sent += k
		if errors.Is(err, sendfile.ErrDeclined) {
			n.sendFrom = r.next + sendPause
			break
		}
		if err != nil {
			return sent, err
		}
		// Pages that the socket does not take were pinned in vain.
		size = min(max(2*int(k), size/2, minSend), sendfile.MaxPiece)
	}
	return sent, nil
}

// sendPiece sends up to size bytes from r.next.
func (r *Reader) sendPiece(to sendfile.Sender, size int) (int64, error) {
	n := &r.local
	at := r.next
	s := r.plan(size)
	r.next = at
	if s.extent == nil || r.ctx.Err() != nil {
		return 0, sendfile.ErrDeclined
	}
	if !n.isOpen(s) {
		if err := n.open(r, s); err != nil {
			n.disabled = true // readLocal would only wait for the same failure.
			return 0, sendfile.ErrDeclined
		}
	}
	buffer := localPieces.Get().(*[]byte)
	piece, err := n.chunk.Piece(s.from+s.skip, int(min(int64(size), r.left)), *buffer)
	localPieces.Put(buffer)
	if err != nil {
		return 0, err
	}
	return to.Send(piece)
}
