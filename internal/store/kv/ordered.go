package kv

// OrderedBatcher is a Batcher with a single group, such as a replicated log, that keeps the order
// of a batch if the batch only writes, has no key twice, and has no chunks. Readers see the writes
// in that order, and after a failure or a crash only a prefix of them has taken effect. A write
// whose condition does not hold is skipped, and does not stop the later ones.
type OrderedBatcher interface {
	Batcher
	// OrdersBatches only marks the type.
	OrdersBatches()
}
