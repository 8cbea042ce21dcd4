package store

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// MinContentGrace is the age at which chunks that no record references are certainly garbage,
// because no upload takes that long.
const MinContentGrace = 24 * timescale.Hour

// The trash implements delayed deletion. Discarded content is appended to the trash log of the
// current hour, and removed after Options.TrashGrace unless a record refers to it by then. Trash
// logs are append-only, and are removed as a whole.

// AddTrash schedules content for removal. If the entry's timestamp is in the past, for example
// because the caller has used the timestamp of the record's tombstone, AddTrash replaces it with
// the current time.
func (s *Records) AddTrash(ctx context.Context, e format.TrashEntry) error {
	e.Timestamp = max(e.Timestamp, s.clock.Next())
	return s.groups.AppendLog(ctx, format.TrashKey(format.TrashHour(e.Timestamp)), format.FlagsTrash, e.Timestamp, e.Encode())
}

// trashAgain is the number of hours before the trash cursor (see TrashCursor) that a scan of the
// trash visits again. The trash of those hours was already emptied, but clock skew and delayed
// requests can add entries afterwards.
const trashAgain = 3

// TrashHours yields the hours that may have a trash log, from cursor-trashAgain through "to". The
// cursor comes from TrashCursor. At least minGroups groups must answer the lookups of the logs.
func (s *Records) TrashHours(ctx context.Context, minGroups int, cursor, to int64) iter.Seq2[int64, error] {
	from := max(cursor-trashAgain, format.FirstHour(s.trashHour()))
	return s.Hours(ctx, minGroups, from, to, func(hour int64) []string { return []string{format.TrashKey(hour)} })
}

// trashHour returns the hour whose log receives content that is discarded now.
func (s *Records) trashHour() int64 {
	return format.TrashHour(format.Timestamp(s.opt.Now().UnixNano()))
}

// firstWaitingHour returns the oldest hour whose trash is still within the grace period.
func (s *Records) firstWaitingHour() int64 {
	return format.TrashHour(format.Timestamp(s.opt.Now().UnixNano()) - format.Timestamp(s.opt.TrashGrace))
}

// TrashBacklog returns how much more trash the next EmptyTrash would cover than the last one has,
// in whole hours. It exceeds an hour only after an outage, or if the clock is ahead.
func (s *Records) TrashBacklog(ctx context.Context) (time.Duration, error) {
	cursor, _, err := s.TrashCursor(ctx)
	return format.StartOfHour(s.firstWaitingHour()).Sub(format.StartOfHour(cursor)), err
}

// InitTrash writes the initial trash cursor (see TrashCursor) of a new store, to record that there
// is no trash from the past. Without a cursor, every reader of the trash would query the trash log
// of each hour since timescale.Epoch, until EmptyTrash has run once. The caller must be sure that
// the store is new, because trash from before the cursor would never be emptied. An existing cursor
// is left unchanged.
func (s *Records) InitTrash(ctx context.Context) error {
	cursor, lost, err := s.TrashCursor(ctx)
	if err != nil {
		return err
	}
	if cursor != 0 || lost {
		return nil
	}
	return s.writeTrashCursor(ctx, s.firstWaitingHour(), false)
}

// Reaped counts what EmptyTrash has removed and what it has kept.
type Reaped struct {
	Chunks     int
	Tombstones int
	Kept       int // trash entries whose content was kept because a record may still refer to it
	Waiting    int // number of discarded Content values whose grace period has not ended
}

// EmptyTrash removes discarded content whose grace period has ended. It is safe to run at any time,
// on any number of machines. The trash has one log per hour. If a log cannot be emptied in all
// groups, the next call retries that log.
//
// EmptyTrash removes nothing while a record is on the wrong node of its group (see VerifyBalanced),
// because it could miss that record's references. If it had to keep some content because a record
// is unreadable, the error wraps ErrSkipped.
func (s *Records) EmptyTrash(ctx context.Context) (Reaped, error) {
	ctx = kv.Reclaim(ctx)
	var total Reaped
	if err := s.VerifyBalanced(ctx); err != nil {
		return total, fmt.Errorf("empty trash: %w", err)
	}
	var skips Skips
	limit := s.firstWaitingHour()
	cursor, lost, err := s.TrashCursor(ctx)
	if err != nil {
		return total, fmt.Errorf("empty trash: %w", err)
	}
	for h, err := range s.TrashHours(ctx, len(s.groups.IDs), cursor, limit-1) {
		var r Reaped
		if err == nil {
			r, err = s.emptyHour(ctx, h, &skips)
		}
		total.Chunks += r.Chunks
		total.Tombstones += r.Tombstones
		total.Kept += r.Kept
		if err != nil {
			return total, fmt.Errorf("cannot empty the trash for the hour %s: %w", format.StartOfHour(h).UTC().Format("2006-01-02 15h"), err)
		}
	}
	if limit > cursor {
		err = skips.Tolerate(s.writeTrashCursor(ctx, limit, lost))
	}
	if err == nil {
		total.Waiting, _, err = s.waitingTrash(ctx, limit)
	}
	return total, cmp.Or(err, skips.Err())
}

// ReadTrash reads the trash log of an hour from several groups, like quorum.Groups.ReadLog. It
// returns the readable part of a damaged replica, and treats a replica as empty if its server
// rejects the read (see kv.IsRejected). If an entry is lost in this way, its content stays in the
// store until the "fsck" command finds it.
func (s *Records) ReadTrash(ctx context.Context, h int64, want int) ([]quorum.Answer[[]byte], error) {
	key := format.TrashKey(h)
	return quorum.AskN(ctx, s.groups, want, func(ctx context.Context, g uint32) ([]byte, error) {
		b, err := s.groups.ReadGroupLog(ctx, g, key)
		if kv.IsDamage(err) {
			b, err = s.groups.SalvageLog(ctx, g, key)
		}
		if kv.IsRejected(err) {
			return nil, nil
		}
		return b, err
	}, nil)
}

// waitingTrash returns the number and the total size of the discarded Content values in the trash
// logs from the given hour onward. It reads a majority of the groups. Content that is listed
// several times is counted once, and content that was already removed (format.TrashEntry.Removed)
// is not counted.
func (s *Records) waitingTrash(ctx context.Context, from int64) (n int, bytes int64, err error) {
	type listed struct {
		content format.ContentID
		size    uint64
		removed bool
	}
	extents := make(map[format.ContentID]listed)
	for h, err := range s.TrashHours(ctx, s.groups.Need, from, s.trashHour()) {
		if err != nil {
			return 0, 0, err
		}
		logs, err := s.ReadTrash(ctx, h, s.groups.Need)
		if err != nil {
			return 0, 0, err
		}
		for _, l := range logs {
			format.EachTrash(l.Value, func(e format.TrashEntry) {
				if e.Sent != 0 {
					return
				}
				for _, x := range e.Content.Extents {
					old := extents[x.ID]
					extents[x.ID] = listed{e.Content.ID, max(old.size, x.Size), old.removed || e.Removed}
				}
			})
		}
	}
	contents := make(map[format.ContentID]bool)
	for _, x := range extents {
		if !x.removed {
			contents[x.content] = true
			bytes += int64(x.size)
		}
	}
	return len(contents), bytes, nil
}

// emptyHour removes the trash of one hour. Every group must be reachable, because a group that
// missed the removal would later bring the content back. If an unreadable record prevents a
// removal, the trash entry moves to the log of the current hour, to be retried later.
func (s *Records) emptyHour(ctx context.Context, h int64, skips *Skips) (Reaped, error) {
	logs, err := s.ReadTrash(ctx, h, len(s.groups.IDs))
	if err != nil {
		return Reaped{}, err
	}
	var r Reaped
	// The replicas mostly hold the same entries, so remember which ones were processed. Storing
	// only their hashes saves memory.
	seen := make(map[[sha256.Size]byte]bool)
	found := false
	for _, l := range logs {
		found = found || len(l.Value) > 0
		format.EachTrash(l.Value, func(e format.TrashEntry) {
			if key := sha256.Sum256(e.Encode()); err == nil && !seen[key] {
				seen[key] = true
				if err = s.reap(ctx, e, &r); err != nil && skips.Tolerate(err) == nil {
					err = s.AddTrash(ctx, e)
				}
			}
		})
	}
	if err != nil {
		return r, err
	}
	if !found {
		return r, nil
	}
	return r, skips.Tolerate(s.groups.RemoveEverywhere(ctx, format.TrashKey(h)))
}

// TrashCursor returns the trash cursor, or 0 if it is unknown.
//
// A stored cursor that is in the future is also treated as unknown. It was written while a clock
// was wrong, and trusting it would skip the content that was discarded since then. In that case the
// result "lost" is true, and the caller must overwrite the cursor regardless of its timestamp.
func (s *Records) TrashCursor(ctx context.Context) (cursor int64, lost bool, err error) {
	type found struct {
		hour   int64
		future bool
	}
	limit := format.TrashHour(format.Timestamp(s.opt.Now().Add(format.MaxAhead).UnixNano()))
	answers, err := quorum.Ask(ctx, s.groups, func(ctx context.Context, g uint32) (found, error) {
		v, err := s.groups.Store.Read(ctx, g, format.CursorKey, 0, kv.MaxRecord)
		if kv.IsNotFound(err) || kv.IsUnreadable(err) {
			return found{}, nil // treat the cursor as unknown, so that the trash logs of all hours are scanned
		}
		if err != nil {
			return found{}, err
		}
		defer v.Release()
		h, err := format.DecodeCursor(v.Data)
		if errors.Is(err, format.ErrDamaged) {
			return found{}, nil
		}
		if h > limit {
			return found{future: true}, err
		}
		return found{hour: h}, err
	}, nil)
	for _, a := range answers {
		cursor = max(cursor, a.Value.hour)
		lost = lost || a.Value.future
	}
	if lost {
		cursor = 0
	}
	return cursor, lost, err
}

func (s *Records) writeTrashCursor(ctx context.Context, h int64, anyway bool) error {
	raw := format.EncodeCursor(h)
	ts := s.clock.Next()
	err := s.groups.Write(ctx, len(raw), func(ctx context.Context, g uint32) error {
		return s.groups.Store.Write(ctx, g, format.CursorKey, kv.Write{
			Data: [][]byte{raw}, Timestamp: ts, Flags: format.FlagsCursor, IfNotNewer: !anyway,
		})
	}, nil)
	if kv.IsConflict(err) {
		return nil // another machine wrote a newer cursor
	}
	return err
}
