package node

import (
	"encoding/binary"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// keyQueue is a FIFO read-write lock for each key. Consecutive readers run concurrently. A waiting
// request does not occupy a goroutine. It stays in the key's queue until unlock starts it.
type keyQueue struct {
	start  func(*request)
	shards [64]keyShard
}

type keyShard struct {
	mu    sync.Mutex
	keys  map[wire.ID]*keyState
	spare []*keyState
}

// keyState is the queue of one key. It exists while a request runs or waits.
type keyState struct {
	readers     int
	writer      bool
	first, last *request // waiting requests, linked by request.next
}

// lockMode says how a request locks its key.
type lockMode uint8

const (
	lockNone   lockMode = iota
	lockShared          // a read lock, which several requests can hold at once
	lockExclusive
)

func newKeyQueue(start func(*request)) *keyQueue {
	q := &keyQueue{start: start}
	for i := range q.shards {
		q.shards[i].keys = make(map[wire.ID]*keyState)
	}
	return q
}

func (q *keyQueue) shard(key *wire.ID) *keyShard {
	// Hash both ends of the key, because the keys of secondary-index tables can be nearly equal.
	// The tables of one tag differ only in the first four bytes of their keys. The tables of two
	// different tags may differ only in the second half.
	h := binary.LittleEndian.Uint64(key[:]) ^ binary.LittleEndian.Uint64(key[56:])
	h ^= h >> 32
	return &q.shards[(h^h>>7)%uint64(len(q.shards))]
}

// lock locks the key of r. If the key is busy, it queues r and returns false; unlock starts r
// later.
func (q *keyQueue) lock(r *request) bool {
	s := q.shard(&r.hdr.ID)
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.keys[r.hdr.ID]
	if k == nil {
		k = s.take()
		s.keys[r.hdr.ID] = k
	}
	if k.first == nil && k.admits(r.lock) {
		k.admit(r.lock)
		return true
	}
	if k.last == nil {
		k.first = r
	} else {
		k.last.next = r
	}
	k.last = r
	return false
}

// unlock unlocks the key and starts the next requests.
func (q *keyQueue) unlock(r *request) {
	s := q.shard(&r.hdr.ID)
	s.mu.Lock()
	k := s.keys[r.hdr.ID]
	if r.lock == lockShared {
		k.readers--
	} else {
		k.writer = false
	}
	var ready *request
	tail := &ready
	for k.first != nil && k.admits(k.first.lock) {
		next := k.first
		k.admit(next.lock)
		k.first, next.next = next.next, nil
		*tail, tail = next, &next.next
	}
	if k.first == nil {
		k.last = nil
	}
	if k.readers == 0 && !k.writer {
		delete(s.keys, r.hdr.ID)
		s.put(k)
	}
	s.mu.Unlock()
	for ready != nil {
		next := ready
		ready, next.next = next.next, nil
		q.start(next)
	}
}

func (k *keyState) admits(m lockMode) bool {
	return !k.writer && (m == lockShared || k.readers == 0)
}

func (k *keyState) admit(m lockMode) {
	if m == lockShared {
		k.readers++
	} else {
		k.writer = true
	}
}

const spareKeys = 64

func (s *keyShard) take() *keyState {
	if n := len(s.spare); n > 0 {
		k := s.spare[n-1]
		s.spare = s.spare[:n-1]
		return k
	}
	return &keyState{}
}

func (s *keyShard) put(k *keyState) {
	if len(s.spare) < spareKeys {
		s.spare = append(s.spare, k)
	}
}

// waiting counts the requests that wait for a key.
func (q *keyQueue) waiting() (n int) {
	for i := range q.shards {
		s := &q.shards[i]
		s.mu.Lock()
		for _, k := range s.keys {
			for r := k.first; r != nil; r = r.next {
				n++
			}
		}
		s.mu.Unlock()
	}
	return n
}
