package store

import (
	"context"
	"crypto/sha512"
	"errors"
	"hash/crc32"
	"hash/maphash"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ListSummary is the Summary of a list that may be too long to hold in memory.
type ListSummary interface {
	Summary
	// IsCurrent reports whether no other entry has superseded e, which the summary has applied.
	// It may be false for a tombstone that is no longer needed.
	IsCurrent(e *format.ListEntry) bool
}

// summaryMemoryFactor is the memory limit of NewListSummaries, as a multiple of Options.ListMemory.
// It is generous, because a request that needs an evicted summary rereads the entire list.
const summaryMemoryFactor = 4

// summarySparePercent is the share of the spare memory for summaries. Lists get the rest.
const summarySparePercent = 40

// maxCompacted is the longest compacted list, in bytes, that fits into one request to a node.
const maxCompacted = 63 << 20

// NewListSummaries returns an empty cache that keeps a summary of each list, such as a total,
// instead of its entries. Reading other lists never evicts a summary.
func NewListSummaries(s *Records, emptySummary func(key string) ListSummary) *Journals {
	empty := func(key string) Summary { return emptySummary(key) }
	js := newJournals(s, format.FlagsList, empty, compactSummarized, summaryMemoryFactor*s.opt.ListMemory)
	js.window = listWindow
	js.omitsNames = true
	js.long.spare = s.spareMemory / 100 * summarySparePercent
	return js
}

// compactSummarized implements Journal.Compact without loading the list, unless it has to compare
// replicas.
func compactSummarized(ctx context.Context, j *Journal, isWorthwhile func(before, after int) bool) (length uint64, err error) {
	s := j.all.store
	if err := j.Refresh(ctx); err != nil {
		return 0, err
	}
	j.mu.Lock()
	summarized, isDamaged := j.copies[0], j.damaged
	_, liveBytes := j.state.Size()
	j.mu.Unlock()
	if isDamaged {
		return 0, listDamaged(j.key)
	}
	if len(s.groups.IDs) > 1 {
		return s.lists.uncached(j.key).Compact(ctx, isWorthwhile)
	}
	if liveBytes > maxCompacted {
		return summarized.Used, nil
	}

	filter := entryFilter{forgetBefore: s.groups.ForgetBefore(), seed: maphash.MakeSeed(), seen: make(map[uint64]struct{})}
	sum, crc := sha512.New(), crc32.NewIEEE()
	var frame []byte
	_, _, err = s.EachEntry(ctx, j.key, func(e format.ListEntry) {
		frame = e.Append(frame[:0])
		sum.Write(frame)
		crc.Write(frame)
		length += uint64(len(frame))
		View(j, func(summary ListSummary) { filter.add(summary, &e, frame) })
	})
	if err != nil {
		return 0, err
	}
	// Give up if the log differs from the one that the summary was built from.
	if length != summarized.Used || crc.Sum32() != summarized.sum {
		return 0, nil
	}
	if filter.size > maxCompacted || !isWorthwhile(int(length), filter.size) {
		return length, nil
	}
	w := kv.Write{Data: filter.kept, Timestamp: s.groups.Clock.Next(), Flags: format.FlagsList, IfSum: (*[sha512.Size]byte)(sum.Sum(nil))}
	if err := s.writeUncopied(ctx, j.key, w); err != nil && !kv.IsConflict(err) {
		return 0, err
	}
	return uint64(filter.size), j.Refresh(ctx) // Otherwise, the next request would reload the list.
}

// writeUncopied writes to the only group. The caller must never change the data afterwards.
func (s *Records) writeUncopied(ctx context.Context, key string, w kv.Write) error {
	local, ok := s.groups.Store.(kv.LocalWriter)
	if !ok {
		return s.groups.Store.Write(ctx, s.groups.IDs[0], key, w)
	}
	wait, err := local.WriteLocal(ctx, s.groups.IDs[0], key, w, func() {})
	switch {
	case errors.Is(err, kv.ErrNotLocal):
		return s.groups.Store.Write(ctx, s.groups.IDs[0], key, w)
	case err != nil:
		return err
	case wait == nil:
		return nil
	}
	return wait(ctx)
}

const pieceSize = 120 << 10

// entryFilter collects the entries that remain in a compacted list.
type entryFilter struct {
	forgetBefore format.Timestamp
	seed         maphash.Seed
	seen         map[uint64]struct{} // the hashes of the kept entries
	isNamed      bool

	kept [][]byte // in pieces, because growing one slice would need twice the memory
	size int
}

func (f *entryFilter) add(summary ListSummary, e *format.ListEntry, frame []byte) {
	if f.size > maxCompacted || !f.needs(summary, e) {
		return
	}
	hash := maphash.Bytes(f.seed, frame)
	if _, isDuplicate := f.seen[hash]; isDuplicate {
		return
	}
	f.seen[hash] = struct{}{}
	f.isNamed = f.isNamed || e.Type == format.ListName
	if f.size >= len(f.kept)*pieceSize {
		f.kept = append(f.kept, make([]byte, 0, pieceSize+format.MaxListFrame))
	}
	last := len(f.kept) - 1
	f.kept[last] = append(f.kept[last], frame...)
	f.size += len(frame)
}

func (f *entryFilter) needs(summary ListSummary, e *format.ListEntry) bool {
	switch e.Type {
	case format.ListName:
		return !f.isNamed && e.Name != ""
	case format.ListDrop:
		return e.Timestamp > f.forgetBefore && summary.IsCurrent(e)
	}
	return summary.IsCurrent(e)
}
