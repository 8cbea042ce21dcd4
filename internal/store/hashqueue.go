package store

import (
	"hash"
	"sync/atomic"
)

// hashBatch is the number of 64 KiB buffer segments that a ContentWriter passes to one hashing
// goroutine. The batch is large enough to make the cost of starting the goroutine negligible.
const hashBatch = 8

// hashQueue hashes the buffer segments of a ContentWriter in order, in the background. SHA-256 is
// the slowest step of a push, and the queue lets it overlap with receiving and storing the data.
// The zero value is an empty queue. It is not safe for concurrent use.
type hashQueue struct {
	last chan struct{} // closed when all batches are hashed; nil before the first batch
}

// add queues the given segments for hashing, except for the bytes that were queued earlier. It does
// nothing if sum is nil. The segments must not be reused until a later call of q.wait has returned.
func (q *hashQueue) add(sum hash.Hash, segs []*segment) {
	if sum == nil {
		return
	}
	var batch [][]byte
	for _, s := range segs {
		if b := s.takeUnhashed(); len(b) > 0 {
			batch = append(batch, b)
		}
	}
	if len(batch) == 0 {
		return
	}
	earlier, done := *q, make(chan struct{})
	q.last = done
	go func() {
		defer close(done)
		earlier.wait()
		for _, b := range batch {
			_, _ = sum.Write(b) // hash.Hash.Write never fails
		}
	}()
}

// wait blocks until all queued bytes are hashed. A copy of a queue waits only for the bytes that
// were queued before the copy was made.
func (q *hashQueue) wait() {
	if q.last != nil {
		<-q.last
	}
}

// finish hashes the remaining bytes of the given segments on the calling goroutine, after all
// queued bytes have been hashed.
func (q *hashQueue) finish(sum hash.Hash, segs []*segment) {
	if sum == nil {
		return
	}
	q.wait()
	for _, s := range segs {
		_, _ = sum.Write(s.takeUnhashed())
	}
}

// awaitHashing keeps the hashing from falling far behind. It is called after chunk n was sent, and
// normally waits until chunk n-1 is hashed. The writer can then fill chunk n+1 while chunk n is
// being hashed.
//
// If all writers together use more than two chunks' worth of memory, it also waits for chunk n.
// This saves memory and costs little, because the processors or the storage are then busy anyway.
func (w *ContentWriter) awaitHashing() {
	if s := w.store; s.writes.used.Load() > int64(2*s.maxChunk()) {
		w.hashing.wait()
	}
	w.previous.wait()
	w.previous = w.hashing
}

// takeUnhashed returns the bytes that still have to be hashed, and marks them as hashed.
func (s *segment) takeUnhashed() []byte {
	b := s.b[s.hashed:s.n]
	s.hashed = s.n
	return b
}

// onSecondCall returns a function that counts its own calls, and runs f on the second call.
func onSecondCall(f func()) func() {
	var calls atomic.Int32
	return func() {
		if calls.Add(1) == 2 {
			f()
		}
	}
}
