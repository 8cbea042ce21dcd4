package images

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// PushBeforeExpiry returns the time of the last push of the tag t, which a retention rule has
// deleted (see db.Tag.HasExpiredFrom). It returns zero if that time is no longer known.
func (s *Store) PushBeforeExpiry(ctx context.Context, repository string, t *db.Tag) (time.Time, error) {
	last := t.History[0]
	pushed, err := s.db.LastPush(ctx, repository, t.Name, last)
	if err != nil {
		return time.Time{}, err
	}
	// A recovery dates the back-reference of a deleted tag by the tag's history, which has the time
	// of the import if the tag has returned before.
	if pushed.Equal(t.ReturnedAt(last.Digest)) {
		return time.Time{}, nil
	}
	return pushed, nil
}
