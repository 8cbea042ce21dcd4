package store

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ScanList calls f for each name in a list, and stops at f's first error. The order is unspecified.
// It may also pass superseded additions, including those of names that were removed later.
//
// With one group, ScanList streams the log, which is several times as fast as List and takes
// constant memory. With several groups, the replicas must be merged first, so ScanList calls
// ScanSnapshot.
func (s *Records) ScanList(ctx context.Context, name string, f func(format.ListEntry) error) error {
	if len(s.groups.IDs) > 1 {
		return s.ScanSnapshot(ctx, name, f)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var failure error
	_, isDamaged, err := s.EachEntry(ctx, name, func(e format.ListEntry) {
		if failure == nil && e.Type == format.ListAdd {
			failure = f(e)
			if failure != nil {
				stop()
			}
		}
	})
	if failure != nil {
		return failure
	}
	if err == nil && isDamaged {
		return CheckGaps(ctx, name)
	}
	return err
}

// ScanSnapshot calls f for each name of a list in byte order, until f fails. Names that are added
// during the call are not passed to f.
func (s *Records) ScanSnapshot(ctx context.Context, name string, f func(format.ListEntry) error) error {
	list, err := s.List(ctx, name)
	if err != nil {
		return err
	}
	for e := range list.All() {
		if err := f(e); err != nil {
			return err
		}
	}
	return nil
}
