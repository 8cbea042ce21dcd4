package store

import (
	"errors"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// This file is the fast path for content that the embedded node has in the page cache. The
// goroutine that sends the response reads the content in small pieces, so each piece is verified
// and sent while it is in the CPU cache. On a cache miss or any error, the reader falls back to
// normal requests, which read ahead from the disk, query other groups, and repair corruption.

// localPiece is the number of bytes that the fast path (readLocal) reads at once. If the client is
// slow, or little memory is available, it reads only smallWindow bytes at once.
const localPiece = 256 << 10

var localPieces, smallPieces = newPieces(localPiece), newPieces(smallWindow)

func newPieces(size int) *sync.Pool {
	return &sync.Pool{New: func() any { b := make([]byte, size); return &b }}
}

// localReader is the state of the fast path, which reads content directly from an embedded node
// (see readLocal).
type localReader struct {
	disabled bool // the reader has fallen back to normal requests
	present  bool // the content is on this machine, although it may not be in the page cache
	at       span // identifies the chunk that is currently opened for reading
	chunk    *quorum.LocalChunk
	piece    fetched // the part of the content that readLocal has returned most recently
	sendFrom int64   // the offset in the content before which sendLocal does not try again
}

// readLocal reads the next piece of content directly from the embedded node. It returns nil if the
// caller must send normal requests instead. The caller must hold r.mu.
func (r *Reader) readLocal() *fetched {
	n := &r.local
	if n.disabled || r.next >= r.end {
		return nil
	}
	n.disabled = true // cleared again below if the read succeeds
	want, pieces := localPiece, localPieces
	if r.window < localPiece {
		want = smallWindow
	}
	size, free, ok := r.acquire(want)
	if !ok {
		return nil
	}
	f := &n.piece
	*f = fetched{at: r.next, free: free}
	if !free {
		f.cost = int64(size)
	}
	if size < localPiece {
		size, pieces = smallWindow, smallPieces
		r.trim(f, size)
	}
	if s := r.plan(size); s.extent != nil {
		b := pieces.Get().(*[]byte)
		data := (*b)[:s.to-s.from]
		if n.read(r, s, data) == nil {
			r.grow()
			n.disabled = false
			f.data, f.value = data[s.skip:], kv.NewValue(data, 0, func() { pieces.Put(b) })
			return f
		}
		pieces.Put(b)
	}
	r.next = f.at
	r.release(f)
	return nil
}

// read fills p with the part of a chunk that the span s describes.
func (n *localReader) read(r *Reader, s span, p []byte) error {
	if n.isOpen(s) && n.chunk.ReadBlocks(p, s.from) == nil {
		return nil
	}
	// This point is also reached if the open chunk can no longer be read, because the node's
	// compaction has moved it on disk.
	if err := n.open(r, s); err != nil {
		return err
	}
	return n.chunk.ReadBlocks(p, s.from)
}

// isOpen reports whether n.chunk contains the span s.
func (n *localReader) isOpen(s span) bool {
	return n.chunk != nil && n.at.extent == s.extent && n.at.chunk == s.chunk
}

// open opens the chunk that contains the span s.
func (n *localReader) open(r *Reader, s span) error {
	chunk, err := r.store.groups.OpenLocalChunk(r.ctx, s.extent.ID, s.chunk, s.size)
	n.present = !errors.Is(err, kv.ErrNotLocal)
	if err != nil {
		n.chunk = nil
		return err
	}
	n.at, n.chunk = s, chunk
	return nil
}
