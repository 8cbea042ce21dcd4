//go:build full

// Internal test files make Go compile this package and its importers again, so they and the tests
// that use them have the tag "full".

package images

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// These constants are exported for tests.
const (
	MinPieceSize  = minPieceSize
	PieceDuration = pieceDuration
	MaxPulled     = maxPulled
	AnnounceBatch = announceBatch
)

func (s *Store) ReadUpload(ctx context.Context, repository, id string) (*format.Record, error) {
	return s.readUpload(ctx, repository, id)
}

func (s *Store) CheckNotEnded(ctx context.Context, upload *format.Record) error {
	return s.checkNotEnded(ctx, upload)
}

// KeepPulls stops pull times from being stored, and returns the number that are pending.
func (s *Store) KeepPulls() int {
	s.pulls.storing = true
	return s.pulls.n
}

func (s *Store) ResetPulls() { s.pulls = pulls{writer: s.pulls.writer} }
