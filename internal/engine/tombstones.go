package engine

import (
	"context"
	"errors"
	"hash/maphash"
	"math"
	"math/bits"
	"slices"
)

// A tombstone must stay in the log for as long as older frames of its record do. If the index is
// lost, only the segments show which records exist, and a missing tombstone would bring the record
// back. Compaction therefore keeps a tombstone, and treats it as live data, as long as an older
// segment may contain the tombstone's key. To check that, compaction reads the keys of each older
// segment once, and caches them in a Bloom filter.

// bloomFilter is a Bloom filter of the keys in a segment. With 12 bits per key and 8 probes, it has
// 0.3% false positives.
type bloomFilter struct {
	bits []uint64
}

const (
	filterBits   = 12
	filterProbes = 8
	// maxFilters limits the memory of the cached Bloom filters, in bytes. A filter that is not
	// cached can be rebuilt from its segment.
	maxFilters = 16 << 20
)

var filterSeed = maphash.MakeSeed()

func newBloomFilter(keys int) *bloomFilter {
	words := 1 << bits.Len(uint(keys*filterBits/64))
	return &bloomFilter{make([]uint64, words)}
}

func hash(key *Key) uint64 { return maphash.Bytes(filterSeed, key[:]) }

func (f *bloomFilter) each(h uint64, do func(word *uint64, bit uint64) bool) bool {
	step := h>>32 | 1
	n := uint64(len(f.bits)) * 64
	for range filterProbes {
		if at := h & (n - 1); !do(&f.bits[at/64], 1<<(at%64)) {
			return false
		}
		h += step
	}
	return true
}

func (f *bloomFilter) add(h uint64) {
	f.each(h, func(word *uint64, bit uint64) bool { *word |= bit; return true })
}

func (f *bloomFilter) has(h uint64) bool {
	return f.each(h, func(word *uint64, bit uint64) bool { return *word&bit != 0 })
}

// tombstones caches the data from which compaction decides which tombstones are still needed. Only
// the holder of DB.compacting may use it.
type tombstones struct {
	filters map[uint64]*bloomFilter
	size    int // total size of the filters, in bytes
	removed int // number of segments removed since Open
	// The two maps below are keyed by segment ID. "needed" caches the result of neededTombstones.
	// Removing any segment makes the cached results stale, because fewer tombstones may then be
	// needed. To detect that, "counted" holds the value of "removed" when each result was cached.
	counted map[uint64]int
	needed  map[uint64]int64
}

func (s *DB) forgetSegment(id uint64) {
	g := &s.tombstones
	if f := g.filters[id]; f != nil {
		g.size -= 8 * len(f.bits)
		delete(g.filters, id)
	}
	delete(g.counted, id)
	delete(g.needed, id)
	g.removed++
}

// filterOf returns the Bloom filter of a segment's keys. The segment must no longer receive frames.
func (s *DB) filterOf(ctx context.Context, g *segment) (*bloomFilter, error) {
	if f := s.tombstones.filters[g.id]; f != nil {
		return f, nil
	}
	var keys []uint64
	err := s.eachHeader(g, func(f *frame) error {
		if f.kind != kindDelete && f.kind != kindVoid {
			keys = append(keys, hash(&f.key))
		}
		return ctx.Err()
	})
	isPartial := errors.Is(err, errBadSector)
	if err != nil && !isPartial {
		return nil, err
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	f := newBloomFilter(len(keys))
	for _, k := range keys {
		f.add(k)
	}
	if isPartial { // the unreadable part may contain any key
		f.bits = []uint64{math.MaxUint64}
	}
	if s.tombstones.size+8*len(f.bits) > maxFilters || s.tombstones.filters == nil {
		s.tombstones.filters, s.tombstones.size = make(map[uint64]*bloomFilter), 0
	}
	s.tombstones.filters[g.id] = f
	s.tombstones.size += 8 * len(f.bits)
	return f, nil
}

// mayBeOlder reports whether the key may occur in a segment whose number is lower than id.
func (s *DB) mayBeOlder(ctx context.Context, id uint64, key *Key) (bool, error) {
	s.mu.Lock()
	var older []*segment
	for other, g := range s.segments {
		if other < id && !g.retired {
			g.refs++
			older = append(older, g)
		}
	}
	found := false
	for other := range s.missing { // a missing segment may contain the key, and may be restored later
		found = found || other < id
	}
	s.mu.Unlock()
	var err error
	for _, g := range older {
		if found {
			break
		}
		var f *bloomFilter
		if f, err = s.filterOf(ctx, g); err != nil {
			break
		}
		found = f.has(hash(key))
	}
	s.release(older)
	return found, err
}

// neededTombstones returns the total size, in bytes, of the tombstones that compaction must keep if
// it compacts segment g.
func (s *DB) neededTombstones(ctx context.Context, g *segment) (int64, error) {
	if at, ok := s.tombstones.counted[g.id]; ok && at == s.tombstones.removed {
		return s.tombstones.needed[g.id], nil
	}
	var n int64
	err := s.eachHeader(g, func(f *frame) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		if f.kind != kindDelete {
			return nil
		}
		cur, _, err := s.current(f.key)
		if err != nil {
			return err
		}
		if cur != nil {
			return nil
		}
		needed, err := s.mayBeOlder(ctx, g.id, &f.key)
		if needed {
			n += headerSize
		}
		return err
	})
	if errors.Is(err, errBadSector) { // it may hide a tombstone
		s.keep(g)
	}
	if err != nil {
		return 0, err
	}
	if s.tombstones.counted == nil {
		s.tombstones.counted, s.tombstones.needed = make(map[uint64]int), make(map[uint64]int64)
	}
	s.tombstones.counted[g.id], s.tombstones.needed[g.id] = s.tombstones.removed, n
	return n, nil
}
