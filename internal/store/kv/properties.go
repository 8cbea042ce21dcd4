package kv

import "errors"

// Properties describes the differences between backends that callers must know.
type Properties struct {
	// Partitioned means that each group is a set of independent nodes, which can join, leave, and
	// lose their disks. Such a store must be a Placer and a SyncTracker, because a record that was
	// lost or misplaced would otherwise be mistaken for a deleted record.
	Partitioned bool
	// OrderedBatches means that the store has one group, and is a Batcher that executes the parts
	// of a batch in order. Readers see the writes in that order, and after a failure or a crash
	// only a prefix of the writes has taken effect. A write whose condition fails is skipped, and
	// the later writes are still executed.
	//
	// The order is guaranteed only if the batch consists of writes, none of which stores a chunk or
	// repeats a key.
	OrderedBatches bool
	// Subset means that the store omits some groups of the registry (see the type Subset).
	Subset bool
	// Embedded means that all groups are in the data directory of one registry.
	Embedded bool
	// RemovedGroups counts the groups that the operator has removed from the store on purpose.
	RemovedGroups int
	// MaxRequests is how many requests for small records a group takes at once, before further
	// requests must wait. It is 0 if there is no limit.
	MaxRequests int
	// Repairs returns how many records and chunks the store has repaired by itself. It is nil if
	// the store leaves repairs to package quorum.
	Repairs func() (records, chunks uint64)
}

// CheckProperties returns an error if a store lacks an interface that its Properties require. That
// happens when a wrapper embeds Store, and so hides the other methods of the backend.
func CheckProperties(s Store) error {
	_, placer := s.(Placer)
	_, tracker := s.(SyncTracker)
	_, batcher := s.(Batcher)
	switch p := s.Properties(); {
	case p.Partitioned && (!placer || !tracker):
		return errors.New("a partitioned store must implement kv.Placer and kv.SyncTracker")
	case p.OrderedBatches && !batcher:
		return errors.New("a store with ordered batches must implement kv.Batcher")
	}
	return nil
}
