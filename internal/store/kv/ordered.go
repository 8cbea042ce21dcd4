package kv

// OrderedBatcher is a Batcher that can execute the parts of a batch in order. It has a single group, which may be
// backed by a replicated log, for example. The order is guaranteed only if the batch contains only writes, no
// repeated key, and no chunks. Readers then see the writes in that order, and after a failure or a crash only a
// prefix of the writes has taken effect. A conditional write whose condition fails is skipped, and the later writes
// are still executed.
type OrderedBatcher interface {
	Batcher
	// OrdersBatches is a marker method. It does nothing.
	OrdersBatches()
}
