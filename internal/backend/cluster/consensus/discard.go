package consensus

import "context"

// discardBatch is the number of log slots that the member's goroutine erases before it handles
// other events.
const discardBatch = 256

// DiscardEntries erases the applied log entries up to an index from the disk. A member that still
// needs these entries gets a snapshot instead.
func (r *Runner) DiscardEntries(ctx context.Context, upTo uint64) error {
	for slot := uint64(0); slot < r.member.log.capacity; slot += discardBatch {
		if err := r.Do(ctx, func(m *Member) error { return m.log.discard(upTo, slot, slot+discardBatch) }); err != nil {
			return err
		}
	}
	return nil
}

// discard drops the applied entries up to the index upTo from the in-memory log. On disk, it erases
// them only from the slots [firstSlot, endSlot), so that the caller can work in batches. It also
// erases the stale entries up to upTo that a truncation or a snapshot has left in these slots.
func (l *log) discard(upTo, firstSlot, endSlot uint64) error {
	upTo = min(upTo, l.applied.index)
	if upTo >= l.first {
		// Write the checkpoint before erasing entries, so that a restart after a crash never has to
		// replay an erased entry.
		if err := l.checkpoint(); err != nil {
			return err
		}
		l.first, l.terms = upTo+1, l.terms[upTo+1-l.first:]
	}
	for slot := firstSlot; slot < min(endSlot, l.capacity); slot++ {
		r, err := l.records.Info(reservedKey(slot))
		if err == nil && r.Index != 0 && r.Index <= upTo {
			err = l.records.Erase(reservedKey(slot))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
