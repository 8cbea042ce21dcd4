package store

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// HasCompleteIndex reports whether the storage engine's index has the ID and the timestamp of every
// record, including the unreadable ones. That holds only for a single server without a pending loss
// or a suspension.
func (s *Records) HasCompleteIndex(ctx context.Context) (bool, error) {
	if s.opt.LastLoss == nil {
		return false, nil
	}
	loss, err := s.PendingLoss(ctx)
	if err != nil {
		return false, err
	}
	if !loss.IsZero() {
		return false, nil
	}
	suspension, err := s.Suspension(ctx)
	return err == nil && suspension.IsZero(), err
}

// IndexedVersion returns the timestamp of a record without reading the record. It returns 0 if the
// record is missing, or if the index is not complete.
func (s *Records) IndexedVersion(ctx context.Context, name string) (version format.Timestamp, _ error) {
	isComplete, err := s.HasCompleteIndex(ctx)
	if err != nil {
		return 0, err
	}
	if !isComplete {
		return 0, nil
	}
	id := s.groups.Store.ID(format.RecordKey(name))
	err = s.groups.Store.Scan(ctx, s.groups.IDs[0], kv.Range{First: id, Last: id}, kv.SkipMissingNodes, func(info kv.RecordInfo) error {
		version = info.Timestamp
		return nil
	})
	return version, err
}
