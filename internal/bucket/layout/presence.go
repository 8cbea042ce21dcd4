package layout

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

const (
	// rollCallPrefix is below snapshotsPrefix, so that the owner of the bucket finds a roll call in
	// the listing that it requests anyway.
	rollCallPrefix = snapshotsPrefix + "roll-call-"
	stoppedKey     = "stopped.json"
)

// StartRollCall asks whether the owner of the bucket still runs, and returns the key of the
// question. The owner answers by deleting that object.
func (b *Bucket) StartRollCall(ctx context.Context) (key string, err error) {
	key = rollCallPrefix + b.NewID()
	return key, b.writeJSON(ctx, key, map[string]int{"version": Version})
}

// IsAnswered reports whether the owner of the bucket has answered a roll call.
func (b *Bucket) IsAnswered(ctx context.Context, key string) (bool, error) {
	_, err := s3.Read(ctx, b, key, maxJSON)
	if errors.Is(err, s3.ErrNotFound) {
		return true, nil
	}
	return false, err
}

type stopped struct {
	Version  int  `json:"version"`
	Snapshot Name `json:"snapshot"`
}

// MarkStopped records that a server has stopped in order, and that the snapshot last has all of its
// changes. The mark means nothing once a newer snapshot exists, so it is never deleted.
func (b *Bucket) MarkStopped(ctx context.Context, last Name) error {
	return b.writeJSON(ctx, stoppedKey, stopped{Version, last})
}

// StoppedAt returns the snapshot that was last passed to MarkStopped. It returns the zero Name if
// the mark is missing or damaged.
func (b *Bucket) StoppedAt(ctx context.Context) (Name, error) {
	var mark stopped
	err := b.damaged(ctx, stoppedKey, b.readJSON(ctx, stoppedKey, &mark, &mark.Version))
	if errors.Is(err, ErrDamaged) {
		return Name{}, nil
	}
	return mark.Snapshot, err
}
