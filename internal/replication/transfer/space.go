package transfer

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// resumableBytes returns how much of a blob an earlier attempt has stored, or 0 after an error.
func (r *Repository) resumableBytes(ctx context.Context, ref images.Reference) int64 {
	if ref.Size < resumableSize {
		return 0
	}
	upload, _ := r.upload(ctx, ref.Digest)
	return upload.Size
}

const (
	firstSpacePause = time.Minute
	maxSpacePause   = 15 * time.Minute
)

// spaceBackoff pauses downloads after the storage has refused a blob for lack of space, which is
// the only sign that a disk on another machine is full. Smaller blobs may still fit, and are not
// paused. The zero value is ready to use.
type spaceBackoff struct {
	mu      sync.Mutex
	refusal error
	size    int64 // of the smallest blob that was refused in this pause
	pause   time.Duration
	until   time.Time
}

// check returns the storage's last refusal if a blob of the given size must not be downloaded yet.
func (b *spaceBackoff) check(size int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if size >= b.size && time.Now().Before(b.until) {
		return b.refusal
	}
	return nil
}

// refused starts a pause, which doubles while the storage keeps refusing.
func (b *spaceBackoff) refused(size int64, refusal error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refusal = refusal
	sincePause := time.Since(b.until)
	switch {
	case sincePause < 0:
		b.size = min(b.size, size)
		return
	case sincePause > maxSpacePause:
		b.pause = firstSpacePause
	default:
		b.pause = min(2*b.pause, maxSpacePause)
	}
	b.size = size
	b.until = time.Now().Add(b.pause)
}
