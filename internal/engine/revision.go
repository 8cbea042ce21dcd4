package engine

import (
	"encoding/binary"
	"sync/atomic"
)

// revisions holds the results of DB.Revision. To save memory, many keys share one element. A change
// of a key resets its element to 0, and the next call of DB.Revision assigns a new number.
type revisions [1 << 14]uint64

// lastRevision is shared by all stores of the process, so that a reopened store repeats no
// revision.
var lastRevision atomic.Uint64

func (r *revisions) of(key *Key) *uint64 { return &r[int(binary.LittleEndian.Uint16(key[:]))%len(r)] }

// Revision returns a nonzero number that changes whenever the record with the given key is written
// or removed. The number can also change when another record is written, and is meaningful only
// within this process. Revision does no I/O.
func (s *DB) Revision(key Key) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	revision := s.revisions.of(&key)
	if *revision == 0 {
		*revision = lastRevision.Add(1)
	}
	return *revision
}
