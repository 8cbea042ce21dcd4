package replicated

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// CheckQuorum returns why this member cannot serve linearizable reads, or nil if it can.
func (s *Store) CheckQuorum(ctx context.Context) error { return s.settle(ctx, "") }

// ReadLocal is Read without a read barrier, so the result may be out of date. It also works on a member
// that has stopped or diverged.
func (s *Store) ReadLocal(ctx context.Context, key string, offset, size uint64) (replica.Value, error) {
	if format.IsChunk(key) {
		return s.readChunk(ctx, key, offset, size)
	}
	return s.own.Read(ctx, s.group, key, offset, size)
}
