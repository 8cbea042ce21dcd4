package replicated

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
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
		if err := s.checkReceivable(size); err != nil {
			return outcomes, err
		}
		done, err := s.Member().Change(ctx, changes[:n]...)
		if err != nil {
			return outcomes, err
		}
		outcomes, changes = append(outcomes, done...), changes[n:]
	}
	return outcomes, nil
}

// checkReceivable returns an error unless every member can receive an entry of the given size in
// bytes. An entry that a majority cannot receive would block all later entries.
func (s *KV) checkReceivable(size int64) error {
	if size <= consensus.MaxPortableEntrySize {
		return nil
	}
	for _, member := range s.others() {
		if s.peers.Format(member) < peers.FormatLargeMessages {
			return fmt.Errorf("%w: the entry has %d bytes, and a machine is unreachable or runs a version that accepts only %d bytes; start and upgrade all machines",
				consensus.ErrTooLarge, size, consensus.MaxPortableEntrySize)
		}
	}
	return nil
}

// OldestFormat returns the oldest protocol version that any member has advertised. allReached is
// false if the version of some member is unknown, because that member has not been reached.
func (s *KV) OldestFormat() (oldest peers.Format, allReached bool) {
	oldest, allReached = peers.CurrentFormat, true
	for _, member := range s.others() {
		if format := s.peers.Format(member); format == 0 {
			allReached = false
		} else {
			oldest = min(oldest, format)
		}
	}
	return oldest, allReached
}
