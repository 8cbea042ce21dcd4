package replicated

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// Most records are small, but a list record has no size limit. Compacting or repairing a list
// replaces the entire record in one change. Such a change must stay atomic, so it becomes one large
// log entry.

// maxBatchSize is the size in bytes above which a batch is split into several log entries.
const maxBatchSize = 8 << 20

// propose commits changes in as few log entries as their size allows. No two changes may affect the
// same record. After an error, propose still returns the outcomes of the changes committed so far.
func (s *KV) propose(ctx context.Context, changes ...consensus.Change) (outcomes []consensus.Outcome, err error) {
	s.pause.mu.RLock()
	defer s.pause.mu.RUnlock()
	if err := s.pause.refusal(ctx); err != nil {
		return nil, err
	}
	for len(changes) > 0 {
		n, size := 1, consensus.EntrySize(changes[0])
		for ; n < len(changes) && size+consensus.EntrySize(changes[n]) <= maxBatchSize; n++ {
			size += consensus.EntrySize(changes[n])
		}
		done, err := s.Member().Change(ctx, changes[:n]...)
		if err != nil {
			return outcomes, err
		}
		outcomes, changes = append(outcomes, done...), changes[n:]
	}
	return outcomes, nil
}
