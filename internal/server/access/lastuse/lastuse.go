// Package lastuse stores the day on which each token or account was last used.
//
// The days are entries of a list, whose size is the number of days since 1970. They are not kept
// with the token or account itself, because a delayed write could then undo its revocation.
package lastuse

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	secondsInDay = 24 * 3600
	// retryInterval is the time between two attempts to store the same use.
	retryInterval = 5 * time.Second
)

// List holds the days of one kind of login, by ID. It is safe for concurrent use.
type List struct {
	records *store.Records
	name    string

	mu    sync.Mutex
	day   uint64
	tried map[string]time.Time // when the use on that day was last submitted
}

// New returns the list with the given name. It does no I/O.
func New(records *store.Records, name string) *List { return &List{records: records, name: name} }

// Record stores a use in the background. It writes at most once a day for each ID.
func (l *List) Record(id string, now time.Time, log *slog.Logger) {
	day := uint64(now.Unix()) / secondsInDay
	if !l.isDue(id, day, now) {
		return
	}
	if last, ok := l.records.Known(l.name, id); ok && last.Size >= day {
		return
	}
	l.records.Background(time.Minute, func(ctx context.Context) {
		if err := l.Advance(ctx, map[string]uint64{id: day}); err != nil {
			log.Debug("cannot store a day of last use", "list", l.name, "id", id, "error", err)
		}
	})
}

func (l *List) isDue(id string, day uint64, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tried == nil || l.day != day {
		l.day = day
		l.tried = make(map[string]time.Time)
	}
	if now.Sub(l.tried[id]) < retryInterval {
		return false
	}
	l.tried[id] = now
	return true
}

// Advance stores those of the days that are later than the stored ones.
func (l *List) Advance(ctx context.Context, days map[string]uint64) error {
	stored, err := l.records.List(ctx, l.name)
	if err != nil {
		return err
	}
	var later []format.ListEntry
	for id, day := range days {
		if last, _ := stored.Get(id); last.Size < day {
			use := format.Add(id, l.records.Now())
			use.Size = day
			later = append(later, use)
		}
	}
	if len(later) == 0 {
		return nil
	}
	return l.records.Append(ctx, l.name, later...)
}

// Restore keeps the later of a backup's day and the stored day for each token and account. It
// skips a day in the future, which would hide the real uses until then.
func Restore(ctx context.Context, records *store.Records, saved []*statefile.Entry) error {
	tomorrow := uint64(records.Now().Time().Unix())/secondsInDay + 1
	for _, list := range []string{db.TokenUsesList, db.AccountUsesList} {
		days := make(map[string]uint64)
		for _, e := range saved {
			if e.List == list && e.Size <= tomorrow {
				days[string(e.Name)] = e.Size
			}
		}
		if err := New(records, list).Advance(ctx, days); err != nil {
			return err
		}
	}
	return nil
}

// Read returns a function that gives the start of an ID's last day of use in UTC, or zero.
func (l *List) Read(ctx context.Context) (func(id string) time.Time, error) {
	stored, err := l.records.List(ctx, l.name)
	return func(id string) time.Time {
		last, ok := stored.Get(id)
		if !ok || last.Dropped() {
			return time.Time{}
		}
		return time.Unix(int64(last.Size)*secondsInDay, 0).UTC()
	}, err
}

// Prune drops the entries of IDs that no longer exist, unless they were written after before.
func (l *List) Prune(ctx context.Context, exists func(id string) bool, before time.Time) error {
	stored, err := l.records.List(ctx, l.name)
	if err != nil {
		return err
	}
	for e := range stored.All() {
		if exists(e.Name) || e.Timestamp.Time().After(before) {
			continue
		}
		if err := l.records.Append(ctx, l.name, format.Drop(e.Name, l.records.Now())); err != nil {
			return err
		}
	}
	return nil
}
