package replicated

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// SweepAll erases all tombstones.
func (s *KV) SweepAll(ctx context.Context) error { return s.sweepOnce(ctx, 0, 0) }

// VerifyAll does the reads of a whole pass of the background verification.
func (s *KV) VerifyAll(ctx context.Context) error {
	_, err := s.findDamage(ctx, wire.ID{}, lastID)
	return err
}

// HasData reports whether any record on the member's disk, including its log, has data for which
// match returns true.
func (s *KV) HasData(ctx context.Context, match func([]byte) bool) (found bool) {
	_ = s.records.Scan(ctx, wire.ID{}, lastID, func(_ wire.ID, _ nodelink.Record, data func() ([]byte, error)) bool {
		b, _ := data()
		found = match(b)
		return !found
	})
	return found
}

// WrapRecords lets a test inject faults into the member's disk. Call it before Start.
func (s *KV) WrapRecords(wrap func(nodelink.Records) nodelink.Records) { s.records = wrap(s.records) }
