package store

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Now returns a timestamp that is newer than every timestamp that this store has issued or
// observed, except for those from the future.
func (s *Records) Now() format.Timestamp { return s.clock.Next() }

// Read returns the newest version of a record, which may be a tombstone. It returns nil if no
// version is stored.
func (s *Records) Read(ctx context.Context, name string) (*format.Record, error) {
	rec, err := s.read(ctx, name)
	if err != nil {
		return nil, pathError("read", name, err)
	}
	return rec, nil
}

// ReadAll reads several records, with one batch for each group.
func (s *Records) ReadAll(ctx context.Context, names ...string) ([]*format.Record, error) {
	if len(names) == 0 {
		return nil, nil
	}
	records, err := s.groups.ReadRecords(ctx, names...)
	if err != nil {
		return nil, pathError("read", abbreviate(names), err)
	}
	return records, nil
}

// Loan holds the buffers of the records that Borrow has returned.
type Loan = quorum.Loan

// Borrow is like ReadAll, but may save copying the inline content of a few records. The records are
// valid until the loan is released.
func (s *Records) Borrow(ctx context.Context, names ...string) ([]*format.Record, Loan, error) {
	records, loan, err := s.groups.BorrowRecords(ctx, names...)
	if err != nil {
		return nil, nil, pathError("read", abbreviate(names), err)
	}
	return records, loan, nil
}

// EachRecord is like ReadAll, but passes the records to f in order, until f fails. It holds only
// the small records in memory at once. Use it for manifests, whose records can have megabytes.
func (s *Records) EachRecord(ctx context.Context, names []string, f func(i int, rec *format.Record) error) error {
	var stopped error
	for from := 0; from < len(names) && stopped == nil; from += BulkReads {
		batch := names[from:min(from+BulkReads, len(names))]
		err := s.groups.EachRecord(ctx, batch, s.read, func(i int, rec *format.Record) bool {
			stopped = f(from+i, rec)
			return stopped == nil
		})
		if err != nil {
			return pathError("read", abbreviate(batch), err)
		}
	}
	return stopped
}

// abbreviate lists the names of a batch for an error message.
func abbreviate(names []string) string {
	const shown = 4
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s, and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// ReadEverywhere is like Read, but fails unless every group answers.
func (s *Records) ReadEverywhere(ctx context.Context, name string) (*format.Record, error) {
	rec, err := s.groups.ReadRecordEverywhere(ctx, name)
	if err != nil {
		return nil, pathError("read", name, err)
	}
	return rec, nil
}

// Unanimous reports whether every group stores exactly this version of a record.
func (s *Records) Unanimous(ctx context.Context, rec *format.Record) (bool, error) {
	sum := rec.Sum()
	for _, g := range s.groups.IDs {
		c, err := s.groups.ReadCopy(ctx, g, rec.Name)
		if kv.IsDamage(err) {
			return false, nil
		}
		if err != nil {
			return false, pathError("read", rec.Name, fmt.Errorf("group %d: %w", g, err))
		}
		if c.Record == nil || c.Record.Sum() != sum {
			return false, nil
		}
	}
	return true, nil
}

// Hours iterates over the hours in [from, to], and skips those for which none of the keys from
// keysOfHour exists. It is for data that is stored under separate keys for each hour, such as the
// trash. An old store has thousands of hours, and nearly all are empty.
//
// Hours looks up the keys in batches, and at least minGroups groups must answer each batch. If a
// batch fails, Hours yields the batch's first hour with the error, and stops. Callers must expect
// some empty hours, because the last few keys may not be looked up.
func (s *Records) Hours(ctx context.Context, minGroups int, from, to int64, keysOfHour func(hour int64) []string) iter.Seq2[int64, error] {
	const together = 256 // the number of keys in one batch
	// If fewer keys than this remain, yield their hours without checking whether the keys exist.
	// For so few keys, it is cheaper to let the caller read them directly.
	const few = 64
	return func(yield func(int64, error) bool) {
		for from <= to {
			var all []string
			next, each := from, 0
			for ; next <= to && len(all)+each <= together; next++ {
				of := keysOfHour(next)
				all, each = append(all, of...), len(of)
			}
			if len(all) < few {
				for ; from < next; from++ {
					if !yield(from, nil) {
						return
					}
				}
				return
			}
			there, err := s.groups.Exist(ctx, minGroups, all...)
			if err != nil {
				yield(from, pathError("look for", all[0], err))
				return
			}
			for ; from < next; from++ {
				if slices.Contains(there[:each], true) && !yield(from, nil) {
					return
				}
				there = there[each:]
			}
		}
	}
}

// RemoveList removes a list from every group. The caller must ensure that nothing is appended to
// the list later.
func (s *Records) RemoveList(ctx context.Context, name string) error {
	return s.groups.RemoveEverywhere(ctx, name)
}

// Write stores a version of a record. It also succeeds if a newer version exists, because the write
// is then treated as if it had been immediately overwritten.
func (s *Records) Write(ctx context.Context, rec *format.Record) error {
	return s.written(rec, s.groups.WriteRecord(ctx, rec))
}

// Save stores a small value under a name, overwriting any previous value.
func (s *Records) Save(ctx context.Context, name string, value []byte) error {
	if _, err := s.Read(ctx, name); err != nil { // the read advances the clock past the timestamp of the current version
		return err
	}
	ts := s.Now()
	return s.Write(ctx, &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: name, Inline: value})
}

// Load returns the value that Save has stored under a name, or nil if there is none.
func (s *Records) Load(ctx context.Context, name string) ([]byte, error) {
	rec, err := s.Read(ctx, name)
	if err != nil {
		return nil, err
	}
	if rec == nil || !rec.Exists() {
		return nil, nil
	}
	return rec.Inline, nil
}

// Replace is a compare-and-swap. It writes rec as the direct successor of the version "base", which
// is nil if the record did not exist. It ignores the timestamp in rec.
//
// Replace fails with kv.ErrStale if another conditional write has already replaced base. A
// concurrent unconditional write always wins too, but Replace detects that conflict only if the
// store has a single group.
func (s *Records) Replace(ctx context.Context, rec, base *format.Record) error {
	return s.written(rec, s.groups.Replace(ctx, rec, base))
}

// Remove completes the deletion of a record by writing the tombstone rec to all groups. Every group
// must still have the version "condemned", which scheduled the removal (format.StateCondemned).
// Otherwise, for example after a concurrent Revive, Remove fails with kv.ErrStale.
func (s *Records) Remove(ctx context.Context, rec, condemned *format.Record) error {
	return s.written(rec, s.groups.Remove(ctx, rec, condemned))
}

// Revive cancels the deletion of a record. It writes rec as the successor of the version "base",
// which must have the same content as rec. It fails with kv.ErrStale if a concurrent call of Remove
// succeeded first.
func (s *Records) Revive(ctx context.Context, rec, base *format.Record) error {
	return s.written(rec, s.groups.Revive(ctx, rec, base))
}

// Reset overwrites a record regardless of timestamps. Use it only for expendable data whose stored
// timestamp is so far in the future that normal writes would never replace it.
func (s *Records) Reset(ctx context.Context, rec *format.Record) error {
	raw := rec.Encode()
	return s.written(rec, s.groups.Write(ctx, len(raw), func(ctx context.Context, g uint32) error {
		return s.groups.Store.Write(ctx, g, format.RecordKey(rec.Name), kv.Write{
			Data: [][]byte{raw}, Timestamp: rec.Timestamp, Flags: format.RecordFlags(rec.Name),
		})
	}, nil))
}

// FromTheFuture reports whether ts is so far ahead of the local clock that this process cannot
// write a newer version.
func (s *Records) FromTheFuture(ts format.Timestamp) bool { return s.groups.FromTheFuture(ts) }

// Observe advances the clock past ts. It returns a *quorum.ClockError if ts is too far in the
// future.
func (s *Records) Observe(ts format.Timestamp, source string) error {
	return s.groups.Observe(ts, source)
}

func (s *Records) written(rec *format.Record, err error) error {
	if err == nil || errors.Is(err, kv.ErrStale) {
		return err
	}
	return pathError("write", rec.Name, err)
}

// Reader returns a Reader for a range of a record's content, given by offset and length in bytes. A
// negative length selects everything from offset to the end. If a part of the content is lost in
// every group, the record is quarantined.
func (s *Records) Reader(ctx context.Context, rec *format.Record, offset, length int64) *Reader {
	return newReader(ctx, s, rec, offset, length)
}

// Discard moves content to the trash. After the grace period the content is removed, unless a
// record still references it. The check for references covers the records that the caller passes as
// owners, and the records in the content's owner log (see format.Owners).
func (s *Records) Discard(ctx context.Context, c format.Content, owners ...string) error {
	if err := s.AddTrash(ctx, format.TrashEntry{Content: c, Paths: owners}); err != nil {
		return pathError("discard content of", fmt.Sprint(owners), err)
	}
	return nil
}

// Destroy removes content from every group immediately, so reads of the content that are in
// progress will fail. If a record still references a part of the content, Destroy keeps that part
// and returns true.
func (s *Records) Destroy(ctx context.Context, c format.Content, owners ...string) (left bool, err error) {
	// Add a trash entry as well. A delayed write may store a chunk again after the removal, and the
	// entry causes such a chunk to be removed later.
	if err := s.AddTrash(ctx, format.TrashEntry{Content: c, Paths: owners, Removed: true}); err != nil {
		return false, pathError("discard content of", fmt.Sprint(owners), err)
	}
	var reaped Reaped
	if err := s.reapContent(ctx, format.TrashEntry{Content: c, Paths: owners, Unneeded: true}, &reaped); err != nil {
		return false, pathError("remove content of", fmt.Sprint(owners), err)
	}
	return reaped.Kept > 0, nil
}

// ExpireTombstone schedules the removal of a record's tombstone after the grace period. The caller
// must ensure that the record's name is never used again.
func (s *Records) ExpireTombstone(ctx context.Context, name string) error {
	return s.AddTrash(ctx, format.TrashEntry{Tombstone: name})
}

// Background runs f in a goroutine with the timeout d. Close waits for f to return.
func (s *Records) Background(d time.Duration, f func(ctx context.Context)) {
	s.groups.Tasks.Start(d, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d) // Close waits for f instead of canceling it
		defer cancel()
		f(ctx)
	})
}

// Trash returns the number of bytes of deleted content in the trash, according to a majority of the
// groups.
func (s *Records) Trash(ctx context.Context) (int64, error) {
	cursor, _, err := s.TrashCursor(ctx)
	if err != nil {
		return 0, err
	}
	_, bytes, err := s.waitingTrash(ctx, cursor)
	return bytes, err
}

// Decided returns the value that Decide has chosen for name, or nil if there is none.
func (s *Records) Decided(ctx context.Context, name string) ([]byte, error) {
	decided, err := s.groups.Decided(ctx, name)
	if err != nil {
		return nil, pathError("read", name, err)
	}
	return decided, nil
}

// Decide chooses a value for a name permanently, by single-decree Paxos; see quorum.Groups.Decide.
// No other record may have that name. Unless proposals compete, a call costs one read and up to two
// writes, each on a majority of the groups.
func (s *Records) Decide(ctx context.Context, name string, value []byte) ([]byte, error) {
	decided, err := s.groups.Decide(ctx, name, value)
	if err != nil {
		return nil, pathError("decide", name, err)
	}
	return decided, nil
}
