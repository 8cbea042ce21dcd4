package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// MinContentGrace is how old content without a record must be before it is
// garbage for sure: no writer lives that long.
const MinContentGrace = 24 * timescale.Hour

// Content that is not needed any more is noted in the trash log of the hour and
// removed when Options.TrashGrace has passed, unless a record refers to it by
// then. Trash logs are only appended to, and removed whole.

// AddTrash notes content for removal, with the present time: the deletion itself
// may carry an older timestamp.
func (s *Store) AddTrash(ctx context.Context, e format.TrashEntry) error {
	e.Timestamp = max(e.Timestamp, s.clock.Next())
	return s.groups.AppendLog(ctx, format.TrashKey(format.TrashHour(e.Timestamp)), format.FlagsTrash, e.Timestamp, e.Encode())
}

// trashAgain is how many hours are looked at once more, because clocks differ and
// requests come late.
const trashAgain = 3

// TrashHours yields the hours up to one that have trash, as far as want groups know. cursor
// is that of TrashCursor.
func (s *Store) TrashHours(ctx context.Context, want int, cursor, to int64) iter.Seq2[int64, error] {
	from := max(cursor-trashAgain, format.FirstHour(s.trashHour()))
	return s.Hours(ctx, want, from, to, func(hour int64) []string { return []string{format.TrashKey(hour)} })
}

// trashHour is the hour whose log gets what is thrown away now.
func (s *Store) trashHour() int64 { return format.TrashHour(format.Timestamp(s.opt.Now().UnixNano())) }

// firstWaitingHour returns the oldest hour whose trash is still within the grace
// period.
func (s *Store) firstWaitingHour() int64 {
	return format.TrashHour(format.Timestamp(s.opt.Now().UnixNano()) - format.Timestamp(s.opt.TrashGrace))
}

// InitTrash records that a new store has no trash from the past. Without a cursor,
// every reader of the trash queries each hour since timescale.Epoch, until
// EmptyTrash has run once. The caller must know that the store is new, because
// older trash would never be emptied. An existing cursor is left unchanged.
func (s *Store) InitTrash(ctx context.Context) error {
	cursor, lost, err := s.TrashCursor(ctx)
	if err != nil || cursor != 0 || lost {
		return err
	}
	return s.writeTrashCursor(ctx, s.firstWaitingHour(), false)
}

// Reaped says what EmptyTrash removed.
type Reaped struct {
	Chunks     int
	Tombstones int
	Kept       int // contents that a record still needs
	Waiting    int // contents whose grace period has not ended
}

// EmptyTrash removes what was thrown away before the grace period. It is safe
// to run at any time, on any number of machines. Hours that could not be
// emptied in every group are tried again the next time. Nothing is removed
// unless every group is settled.
func (s *Store) EmptyTrash(ctx context.Context) (Reaped, error) {
	ctx = replica.Reclaim(ctx)
	var total Reaped
	if err := s.Settle(ctx); err != nil {
		return total, fmt.Errorf("empty trash: %w", err)
	}
	limit := s.firstWaitingHour()
	cursor, lost, err := s.TrashCursor(ctx)
	if err != nil {
		return total, fmt.Errorf("empty trash: %w", err)
	}
	for h, err := range s.TrashHours(ctx, len(s.groups.IDs), cursor, limit-1) {
		var r Reaped
		if err == nil {
			r, err = s.emptyHour(ctx, h)
		}
		total.Chunks += r.Chunks
		total.Tombstones += r.Tombstones
		total.Kept += r.Kept
		if err != nil {
			return total, fmt.Errorf("empty trash of %s: %w", format.StartOfHour(h).UTC().Format("2006-01-02 15h"), err)
		}
	}
	if limit > cursor {
		err = s.writeTrashCursor(ctx, limit, lost)
	}
	if err == nil {
		total.Waiting, _, err = s.waitingTrash(ctx, limit)
	}
	return total, err
}

// ReadTrash reads the trash log of an hour, as ReadLog does. What is left of a
// damaged copy will do: what the rest of it names stays as garbage until fsck
// finds it.
func (s *Store) ReadTrash(ctx context.Context, h int64, want int) ([]replica.Answer[[]byte], error) {
	key := format.TrashKey(h)
	return replica.AskN(ctx, s.groups, want, func(ctx context.Context, g uint32) ([]byte, error) {
		b, err := s.groups.ReadLogOf(ctx, g, key)
		if replica.IsDamage(err) {
			return s.groups.ReadLeftOf(ctx, g, key)
		}
		return b, err
	}, nil)
}

// waitingTrash counts the contents in the trash logs from an hour on, and their bytes,
// according to a majority of the groups. Content that is listed several times counts once, and
// content that was removed early does not count.
func (s *Store) waitingTrash(ctx context.Context, from int64) (n int, bytes int64, err error) {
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

// emptyHour needs every group: an absent one would bring back what it did not
// remove.
func (s *Store) emptyHour(ctx context.Context, h int64) (Reaped, error) {
	logs, err := s.ReadTrash(ctx, h, len(s.groups.IDs))
	if err != nil {
		return Reaped{}, err
	}
	var r Reaped
	seen := make(map[[sha256.Size]byte]bool) // there may be many
	found := false
	for _, l := range logs {
		found = found || len(l.Value) > 0
		format.EachTrash(l.Value, func(e format.TrashEntry) {
			if key := sha256.Sum256(e.Encode()); err == nil && !seen[key] {
				seen[key] = true
				err = s.reap(ctx, e, &r)
			}
		})
	}
	if err != nil || !found {
		return r, err
	}
	return r, s.groups.RemoveEverywhere(ctx, format.TrashKey(h))
}

// TrashCursor is the first hour that was not emptied yet; 0: unknown. One
// that is ahead of the clock is not known either: a clock was wrong, and what
// was thrown away since then would never be looked at. lost says that it has to
// be replaced whatever its timestamp is.
func (s *Store) TrashCursor(ctx context.Context) (cursor int64, lost bool, err error) {
	type found struct {
		hour   int64
		future bool
	}
	limit := format.TrashHour(format.Timestamp(s.opt.Now().Add(format.MaxAhead).UnixNano()))
	answers, err := replica.Ask(ctx, s.groups, func(ctx context.Context, g uint32) (found, error) {
		v, err := s.groups.Store.Read(ctx, g, format.CursorKey, 0, replica.MaxRecord)
		if replica.IsNotFound(err) || replica.IsDamage(err) {
			return found{}, nil // everything is looked at again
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

func (s *Store) writeTrashCursor(ctx context.Context, h int64, anyway bool) error {
	raw := format.EncodeCursor(h)
	ts := s.clock.Next()
	err := s.groups.Write(ctx, func(ctx context.Context, g uint32) error {
		return s.groups.Store.Write(ctx, g, format.CursorKey, replica.Write{
			Data: [][]byte{raw}, Timestamp: ts, Flags: format.FlagsCursor, IfNotNewer: !anyway,
		})
	}, nil)
	if replica.IsConflict(err) {
		return nil // another machine was faster
	}
	return err
}
