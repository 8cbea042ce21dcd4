package replicated

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// maxDigestEntries is the maximum number of records and tombstones in one Digest.
	maxDigestEntries = 2048
	// maxDigestData and maxDigestTime limit how much record data is read for one Digest, and for
	// how long, so that the computation does not keep the disk busy. At either limit, the Digest's
	// range ends early.
	maxDigestData = 8 << 20 // bytes
	maxDigestTime = 500 * time.Millisecond
	// MaxDigestSize is an upper bound for the size of an encoded Digest, in bytes.
	MaxDigestSize = 128 * (maxDigestEntries + 1)
)

var errInconsistent = errors.New("the member is receiving a snapshot")

// Digest describes a member's replicated records in a range of IDs.
type Digest struct {
	Applied uint64  // the member's applied log index just before it read the records
	Last    wire.ID // last ID of the range, inclusive
	Entries []DigestEntry
}

// DigestEntry identifies the version of one record. It includes a checksum (Sum), because Index,
// Timestamp, and Flags describe only the record's latest change. They would not reveal that two
// copies of a list record differ in an earlier append.
type DigestEntry struct {
	ID                     wire.ID
	Index                  uint64 // log index of the entry that last changed the record
	Live                   bool   // false for a tombstone, whose remaining fields are 0
	Timestamp, Flags, Size uint64
	Sum                    uint32 // CRC-32C of the data
}

// notComparable is the value of DigestEntry.Index for a record that a member cannot read. The
// comparison skips such a record, as it skips records that have just changed.
const notComparable = math.MaxUint64

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// digestHeader is the start of an encoded Digest.
type digestHeader struct {
	Applied uint64
	Last    wire.ID
	Entries uint32
}

// MarshalBinary implements encoding.BinaryMarshaler.
func (d *Digest) MarshalBinary() ([]byte, error) {
	b, err := binary.Append(nil, binary.LittleEndian, digestHeader{d.Applied, d.Last, uint32(len(d.Entries))})
	if err != nil {
		return nil, err
	}
	return binary.Append(b, binary.LittleEndian, d.Entries)
}

// UnmarshalBinary implements encoding.BinaryUnmarshaler. It refuses a truncated digest, whose
// missing entries would look like missing records.
func (d *Digest) UnmarshalBinary(b []byte) error {
	var h digestHeader
	n, err := binary.Decode(b, binary.LittleEndian, &h)
	if err != nil || h.Entries > maxDigestEntries || len(b)-n != int(h.Entries)*binary.Size(DigestEntry{}) {
		return fmt.Errorf("invalid digest of %d bytes: the header is truncated or has a wrong number of entries", len(b))
	}
	*d = Digest{Applied: h.Applied, Last: h.Last, Entries: make([]DigestEntry, h.Entries)}
	_, err = binary.Decode(b[n:], binary.LittleEndian, d.Entries)
	return err
}

// Digest describes this member's records, starting at the given ID. The range ends early when it
// reaches one of the limits maxDigestEntries, maxDigestData, and maxDigestTime. Digest.Last is the
// last ID that it covers. The method fails if the cluster has no quorum, or if the member is
// receiving a snapshot.
func (s *KV) Digest(ctx context.Context, first wire.ID) (*Digest, error) {
	// Wait for a read barrier, so that all digests are taken at nearly the same log index. A
	// lagging member could otherwise list a record that the others removed long ago. If they have
	// erased its tombstone too, the record would look like a divergence.
	m := s.Member()
	if err := m.ReadBarrier(ctx); err != nil {
		return nil, statusOf(err)
	}
	d := &Digest{Applied: m.Status().Applied, Last: lastID}
	if !m.Consistent() {
		return nil, errInconsistent
	}
	// Exclude the record that tests whether the disk accepts writes, because that record is not
	// replicated.
	spaceProbe := s.ID(kv.ProbeKey)
	all := records{all: s.records, ctx: ctx}
	began, read := time.Now(), 0
	err := all.scanStates(first, lastID, func(id wire.ID, r nodelink.Record, data func() ([]byte, error)) bool {
		if n := len(d.Entries); n == maxDigestEntries || n > 0 && (read >= maxDigestData || time.Since(began) >= maxDigestTime) {
			d.Last = d.Entries[len(d.Entries)-1].ID
			return false
		}
		e := DigestEntry{ID: id, Index: max(r.Index, beforeLog)}
		// ForgetID leaves an empty record with format.FlagsMoved. Report it as removed, which
		// compares equal to having no entry. That matters if the ID belongs to a chunk: digests
		// omit chunks, so a member that still has the chunk reports no entry.
		if r.Exists && r.UserFlags != format.FlagsMoved {
			e.Live = true
			e.Timestamp = uint64(kv.TimestampOf(r.Timestamp))
			e.Flags = r.UserFlags
			e.Size = r.Size
			b, err := data()
			e.Sum = crc32.Checksum(b, castagnoli)
			read = read + len(b)
			if err != nil {
				// Skip the record, because damage is not divergence. Readers and KV.verify repair
				// the damage.
				e.Index = notComparable
			}
		}
		if id != spaceProbe {
			d.Entries = append(d.Entries, e)
		}
		return true
	})
	if err = errors.Join(err, s.records.Err(), m.Err()); err != nil {
		return nil, err
	}
	if !m.Consistent() {
		return nil, errInconsistent
	}
	return d, nil
}

// verdict is the result of comparing the digests of several members for one range.
type verdict struct {
	last      wire.ID            // last ID that all digests cover
	records   int                // number of this member's live records that were compared with another member
	differing map[uint64]wire.ID // for each member that differs from the comparing member, the ID of one differing record
	// outvoted holds the ID of one differing record for each member that differs from a majority of
	// the voters.
	outvoted map[uint64]wire.ID
}

// judge compares digests that start at the same ID. It first finds the lowest applied index among
// the digests. It skips each record that any member has changed after that index, because the
// members may legitimately have different versions of such a record.
func judge(self uint64, digests map[uint64]*Digest, voters []uint64) verdict {
	v := verdict{last: lastID, differing: map[uint64]wire.ID{}, outvoted: map[uint64]wire.ID{}}
	common := digests[self].Applied
	for _, d := range digests {
		common = min(common, d.Applied)
		if bytes.Compare(d.Last[:], v.last[:]) < 0 {
			v.last = d.Last
		}
	}
	changed := map[wire.ID]bool{}
	// A missing record and a tombstone are both represented by the zero DigestEntry.
	versions := map[wire.ID]map[uint64]DigestEntry{}
	for member, d := range digests {
		for _, e := range d.Entries {
			switch {
			case bytes.Compare(e.ID[:], v.last[:]) > 0:
			case e.Index > common:
				changed[e.ID] = true
			case e.Live:
				if versions[e.ID] == nil {
					versions[e.ID] = make(map[uint64]DigestEntry, len(digests))
				}
				versions[e.ID][member] = e
			}
		}
	}
	for id, of := range versions {
		if changed[id] {
			continue
		}
		if of[self].Live && len(digests) > 1 {
			v.records++
		}
		majority, decided := majorityVersion(of, digests, voters)
		for member := range digests {
			if of[member] != of[self] {
				keepLowest(v.differing, member, id)
			}
			if decided && of[member] != majority {
				keepLowest(v.outvoted, member, id)
			}
		}
	}
	return v
}

// majorityVersion returns the version of a record that a majority of all voters has. It returns
// false if no version has such a majority.
func majorityVersion(of map[uint64]DigestEntry, digests map[uint64]*Digest, voters []uint64) (DigestEntry, bool) {
	for _, candidate := range voters {
		votes := 0
		for _, voter := range voters {
			if digests[voter] != nil && of[voter] == of[candidate] {
				votes++
			}
		}
		if votes > len(voters)/2 {
			return of[candidate], true
		}
	}
	return DigestEntry{}, false
}

// keepLowest stores id as the example of a differing record for a member, unless a lower ID is
// already stored. This makes a verdict independent of the order of map iteration.
func keepLowest(examples map[uint64]wire.ID, member uint64, id wire.ID) {
	if old, ok := examples[member]; !ok || bytes.Compare(id[:], old[:]) < 0 {
		examples[member] = id
	}
}
