package kv

// OrderedBatcher is a Batcher with a single group, such as a replicated log, that can keep the order of a batch. It
// keeps the order if the batch contains only writes, no repeated key, and no chunks. Readers then see the writes in
// that order, and after a failure or a crash only a prefix of the writes has taken effect. A conditional write
// whose condition fails is skipped, and the later writes are still executed.
type OrderedBatcher interface {
	Batcher
	// OrdersBatches is a marker method. It does nothing.
	OrdersBatches()
}
