package backup

import (
	"context"
	"sync"

	"github.com/opencontainers/go-digest"
)

// moving are the blobs that are being transferred. Several repositories may need the
// same one.
type moving struct {
	mu    sync.Mutex
	blobs map[digest.Digest]chan struct{} // closed at the end
}

// alone waits until nobody else transfers a blob.
func (m *moving) alone(ctx context.Context, d digest.Digest) (free func(), err error) {
	for {
		m.mu.Lock()
		other, busy := m.blobs[d]
		if !busy {
			mine := make(chan struct{})
			if m.blobs == nil {
				m.blobs = make(map[digest.Digest]chan struct{})
			}
			m.blobs[d] = mine
			m.mu.Unlock()
			return func() {
				m.mu.Lock()
				delete(m.blobs, d)
				m.mu.Unlock()
				close(mine)
			}, nil
		}
		m.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
