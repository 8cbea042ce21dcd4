package replicated

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const (
	// abandonedAfter is the minimum age at which a chunk can be discarded as garbage. No upload
	// takes this long. See reconcileChunks for the other conditions.
	//
	// The value must be shorter than chunkTombstoneLifetime. Otherwise, once the tombstone of a
	// removed chunk has expired, members could fetch a leftover copy of that chunk again.
	abandonedAfter = 7 * 24 * timescale.Hour
)

var errTooFewLists = errors.New("cannot compare chunks, because too few voters listed their chunks")

// compareChunks is one round of anti-entropy: it merges the sorted chunk lists of all reachable
// members, and fetches the chunks that this member lacks.
func (s *KV) compareChunks(ctx context.Context) (result comparisonResult, err error) {
	// Wait for a read barrier first, so that this member has the tombstones of removed chunks and
	// does not fetch these chunks again.
	if err := s.awaitQuorum(ctx); err != nil {
		return result, err
	}
	status, b := s.Member().Status(), &s.chunks.backfill
	b.began.Store(time.Now().UnixNano())
	b.position.Store(0)
	lists, err := s.openLists(ctx, status.Voters)
	if err != nil {
		return result, err
	}
	abandoned := func(c listedChunk) bool { return isAbandoned(c.holders, lists, s.id(), len(status.Voters)) }
	isGarbage := s.garbageTest(ctx)
	var lost []wire.ID
	for more := true; more; {
		var found []listedChunk
		found, more = mergeLists(lists)
		damaged, err := s.reconcileChunks(ctx, found, abandoned, isGarbage)
		if err != nil {
			return result, err
		}
		lost = append(lost, damaged...)
		for _, l := range lists {
			if len(l.ids) == 0 && !l.ended {
				if err := l.nextPage(ctx, s); err != nil {
					return result, err
				}
			}
		}
	}
	if lost, err = s.rescueCopies(ctx, lost); err != nil {
		return result, err
	}
	return comparisonResult{index: status.Applied, ended: time.Now(), lost: uint64(len(lost))}, nil
}

// awaitQuorum waits for a read barrier, but at most for chunkTimeout.
func (s *KV) awaitQuorum(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	return s.Member().ReadBarrier(ctx)
}

// openLists reads the first page of chunk IDs from every member that answers. It fails with
// errTooFewLists if more than half of the voters are unreachable, because those voters could hold
// the only copies of an acknowledged chunk.
func (s *KV) openLists(ctx context.Context, voters []uint64) ([]*chunkList, error) {
	var lists []*chunkList
	var silent []uint64
	for _, m := range append(s.others(), s.id()) {
		l := &chunkList{member: m, voter: slices.Contains(voters, m)}
		switch err := l.nextPage(ctx, s); {
		case err == nil:
			lists = append(lists, l)
		case m == s.id():
			return nil, err
		default:
			silent = append(silent, m)
		}
	}
	if len(voters) == 0 || isMajority(silent, voters) {
		return nil, errTooFewLists
	}
	return lists, nil
}

// chunkList iterates over the chunks of one member in the order of their IDs.
type chunkList struct {
	member uint64
	voter  bool
	inSync bool      // whether the member was in sync when it sent the latest page
	ids    []wire.ID // the rest of the latest page
	from   wire.ID   // where the next page begins
	ended  bool
}

func (l *chunkList) nextPage(ctx context.Context, s *KV) (err error) {
	ctx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	if l.member == s.id() {
		l.ids, l.inSync, err = s.List(ctx, l.from)
	} else {
		l.ids, l.inSync, err = s.peers.List(ctx, l.member, l.from)
	}
	if err != nil {
		return err
	}
	l.ended = len(l.ids) == 0
	if !l.ended {
		l.from = idspace.Next(l.ids[len(l.ids)-1])
	}
	return nil
}

// listedChunk is a chunk and the members that have it.
type listedChunk struct {
	id      wire.ID
	holders []uint64
}

// mergeLists merges the current pages of the lists in ID order, and removes the merged IDs from the
// pages. It stops as soon as an unfinished list has used up its page, because the next ID in order
// could be on that list's next page. It returns false when all lists have ended.
func mergeLists(lists []*chunkList) (found []listedChunk, more bool) {
	end := lastID
	for _, l := range lists {
		if !l.ended {
			more = true
			if last := l.ids[len(l.ids)-1]; last.Compare(end) < 0 {
				end = last
			}
		}
	}
	for {
		next := listedChunk{id: end}
		for _, l := range lists {
			if len(l.ids) > 0 && l.ids[0].Compare(next.id) <= 0 {
				if l.ids[0] != next.id {
					next = listedChunk{id: l.ids[0]}
				}
				next.holders = append(next.holders, l.member)
			}
		}
		if next.holders == nil {
			return found, more
		}
		for _, l := range lists {
			if len(l.ids) > 0 && l.ids[0] == next.id {
				l.ids = l.ids[1:]
			}
		}
		found = append(found, next)
	}
}

// isAbandoned reports whether a majority of the voters are in sync and yet lack a chunk. holders
// lists the members that have the chunk. This member (self) always counts as in sync. With a single
// voter, the result is always false.
//
// An abandoned chunk was probably never acknowledged, or was removed while its holders were
// unreachable. But it may also be in use, if the disks of that majority were rolled back.
func isAbandoned(holders []uint64, lists []*chunkList, self uint64, voters int) bool {
	lack := 0
	for _, l := range lists {
		if l.voter && !slices.Contains(holders, l.member) && (l.inSync || l.member == self) {
			lack++
		}
	}
	return lack > max(1, voters/2)
}

// reconcileChunks goes through the chunks in found. It fetches those that this member lacks, and
// erases the local copies of those that are garbage. A chunk is garbage if it is abandoned (see
// isAbandoned), it is older than abandonedAfter, and no record refers to it.
//
// The result lists the chunks that could not be fetched because all their copies are damaged.
func (s *KV) reconcileChunks(
	ctx context.Context, found []listedChunk, abandoned func(listedChunk) bool, isGarbage func(header []byte) bool,
) (lost []wire.ID, err error) {
	b := &s.chunks.backfill
	var missing []listedChunk
	for _, c := range found {
		here := slices.Contains(c.holders, s.id())
		if here && !abandoned(c) {
			continue
		}
		r, err := s.records.Get(ctx, c.id, false)
		switch {
		case err != nil:
			return nil, err
		case here && r.Exists && age(r.Timestamp) > abandonedAfter && isGarbage(s.chunkHeader(ctx, c.id)):
			if err := s.records.Erase(ctx, c.id); err != nil {
				return nil, err
			}
		case !r.Exists && r.Index == 0: // the chunk has not arrived since the listing, and has no tombstone
			missing = append(missing, c)
		}
	}
	b.missing.Store(int64(len(missing)))
	var mu sync.Mutex // guards lost
	fetches, ctx := newFetchWindow(ctx)
	for _, c := range missing {
		b.position.Store(binary.BigEndian.Uint64(c.id[:]))
		fetches.start(func() error {
			err := s.fetchListed(ctx, c, func(fetched Chunk) bool {
				return abandoned(c) && age(kv.WireTime(fetched.Timestamp)) > abandonedAfter && isGarbage(fetched.Data)
			})
			if kv.IsDamage(err) {
				mu.Lock()
				lost = append(lost, c.id)
				mu.Unlock()
			} else if err != nil {
				return err
			}
			b.missing.Add(-1)
			return nil
		})
	}
	if err := fetches.wait(); err != nil {
		return nil, err
	}
	if len(found) > 0 {
		b.position.Store(binary.BigEndian.Uint64(found[len(found)-1].id[:]))
	}
	return lost, nil
}

// chunkHeader returns the fixed part of the header of a local chunk, or nil if it cannot be read.
func (s *KV) chunkHeader(ctx context.Context, id wire.ID) []byte {
	v, err := s.own.ReadID(ctx, s.group, id, 0, format.ChunkHeader)
	if err != nil {
		return nil
	}
	defer v.Release()
	return slices.Clone(v.Data)
}

// fetchListed fetches a chunk from a member that has it, and stores the chunk. It stores nothing if
// unwanted returns true for the chunk, or if the chunk was removed after it was listed. It fails
// with wire.ErrChecksum if all copies are damaged. It sends no hedged requests, because they would
// double the load on a slow link.
func (s *KV) fetchListed(ctx context.Context, listed listedChunk, unwanted func(Chunk) bool) (failed error) {
	for _, i := range rand.Perm(len(listed.holders)) {
		fetch, cancel := context.WithTimeout(ctx, chunkTimeout)
		c, err := s.peers.FetchChunk(fetch, listed.holders[i], listed.id)
		cancel()
		switch {
		case err == nil:
			defer Free(c.Data)
			if unwanted(c) {
				return nil
			}
			s.chunks.backfill.fetched.Add(uint64(len(c.Data)))
			return s.StoreChunk(ctx, listed.id, c)
		case kv.IsNotFound(err):
		case failed == nil || !kv.IsDamage(err):
			// Prefer errors other than damage, because a member that did not answer may have an
			// intact copy.
			failed = err
		}
	}
	return failed
}

// List returns one page of the IDs of this member's chunks, beginning at the given ID. The page is
// empty at the end of the list. List also returns the result of InSync.
func (s *KV) List(ctx context.Context, first wire.ID) (ids []wire.ID, inSync bool, err error) {
	if err := s.stalled(); err != nil {
		return nil, false, err
	}
	err = s.records.Scan(ctx, first, lastID, func(id wire.ID, r nodelink.Record, _ func() ([]byte, error)) bool {
		if r.Exists && format.RecordKindOf(r.UserFlags) == format.RecordChunk {
			ids = append(ids, id)
		}
		return len(ids) < listLength
	})
	return ids, s.InSync(), err
}
