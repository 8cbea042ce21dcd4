package quorum

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A process that is killed cannot mark the writes that a group still lacks. So each process that
// writes keeps an entry in WritersList, and other processes turn abandoned entries into gap marks.
// No read, write, or removal depends on an entry.
//
// The timestamps in this list are counters, so that no clock matters. An entry's timestamp counts
// its renewals, and the list's fence counts the calls of ExpireWriters.
const (
	// WritersList is the name of the list.
	WritersList = "elliptics-registry:writers"
	// WriterRenewal is the time between two renewals of an entry.
	WriterRenewal = time.Minute
)

// writerEntry is this process's entry in WritersList.
type writerEntry struct {
	name    string
	isBegun atomic.Bool               // whether the process has begun to write
	version atomic.Uint64             // the timestamp of the latest renewal
	renewed atomic.Pointer[time.Time] // when a renewal last succeeded; nil if none has
}

// KeepWriterEntry makes the first write store an entry in WritersList. It must be called before
// that write. The process must then call RenewWriterEntry often, and RemoveWriterEntry at its end.
func (gs *Groups) KeepWriterEntry() { gs.entry.Store(&writerEntry{name: rand.Text()}) }

// beginWriting stores the entry, but delays the first write by at most StraggleGrace.
func (gs *Groups) beginWriting(ctx context.Context) {
	e := gs.entry.Load()
	if e == nil || e.isBegun.Swap(true) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, StraggleGrace)
	defer cancel()
	_ = gs.RenewWriterEntry(ctx) // The next call tries again.
}

// RenewWriterEntry stores or renews this process's entry, if that is due. It also restores an entry
// that has expired while the process was suspended.
func (gs *Groups) RenewWriterEntry(ctx context.Context) error {
	e := gs.entry.Load()
	if e == nil || !e.isBegun.Load() {
		return nil
	}
	if last := e.renewed.Load(); last != nil && time.Since(*last) < WriterRenewal {
		return nil
	}
	if err := gs.appendToWriters(ctx, format.Add(e.name, format.Timestamp(e.version.Add(1)))); err != nil {
		return err
	}
	e.renewed.Store(new(time.Now()))
	return nil
}

// RemoveWriterEntry removes this process's entry. All writes must have ended, and SaveGapMarks must
// have succeeded after that.
func (gs *Groups) RemoveWriterEntry(ctx context.Context) error {
	e := gs.entry.Load()
	if e == nil || !e.isBegun.Load() {
		return nil
	}
	return gs.appendToWriters(kv.UseReserve(ctx), format.Drop(e.name, format.Timestamp(e.version.Load())))
}

// ExpireWriters marks a gap for every group. It then removes the given entries of WritersList,
// unless they have been renewed, and advances the list's fence beyond the given one.
func (gs *Groups) ExpireWriters(ctx context.Context, expired []format.ListEntry, fence format.Timestamp) error {
	for _, g := range gs.IDs {
		if err := gs.SaveGapMark(ctx, g); err != nil {
			return err
		}
	}
	changes := []format.ListEntry{{Type: format.ListFence, Timestamp: fence + 1}}
	for _, e := range expired {
		changes = append(changes, format.Drop(e.Name, e.Timestamp))
	}
	return gs.appendToWriters(kv.UseReserve(ctx), changes...)
}

func (gs *Groups) appendToWriters(ctx context.Context, entries ...format.ListEntry) error {
	data := (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: WritersList}).Append(nil)
	for _, e := range entries {
		data = e.Append(data)
	}
	w := kv.Write{Data: [][]byte{data}, Timestamp: gs.Clock.Next(), Flags: format.FlagsList, Append: true}
	return gs.write(ctx, bookkeeping, len(data), func(ctx context.Context, g uint32) error {
		return gs.Store.Write(ctx, g, WritersList, w)
	}, nil)
}
