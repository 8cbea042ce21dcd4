package store

import (
	"bytes"
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// observeList advances the clock past all entries of a list that are not from the future.
func (s *Records) observeList(l *List) {
	if s.groups.ObserveRead(l.newest, quorum.Item{Name: l.name, IsList: true}) {
		return
	}
	now := s.opt.Now()
	var newest format.Timestamp
	for e := range l.WithTombstones() {
		if e.Timestamp > newest && !e.Timestamp.IsFuture(now) {
			newest = e.Timestamp
		}
	}
	s.clock.Observe(newest)
	s.clock.Observe(l.fence)
}

// checkSupersedes fails if a cached entry from the future would silently cancel one of entries.
func (s *Records) checkSupersedes(ctx context.Context, j *Journal, entries []format.ListEntry) error {
	if s.futureRival(j, entries) == 0 {
		return nil
	}
	// The list may have been repaired since it was cached.
	if err := j.Refresh(ctx); err != nil {
		return err
	}
	return s.Observe(s.futureRival(j, entries), j.key)
}

// futureRival returns the timestamp of a cached entry from the future that wins over one of entries
// and differs from it, or 0.
func (s *Records) futureRival(j *Journal, entries []format.ListEntry) format.Timestamp {
	now := s.opt.Now()
	j.mu.Lock()
	defer j.mu.Unlock()
	list := j.state.(*List)
	if !list.newest.IsFuture(now) {
		return 0
	}
	for _, e := range entries {
		old, _ := list.Get(e.Name)
		differs := old.Type != e.Type || old.Size != e.Size || !bytes.Equal(old.Value, e.Value)
		if differs && old.Timestamp.IsFuture(now) && !e.Timestamp.IsFuture(now) {
			return old.Timestamp
		}
	}
	return 0
}

// FutureRecords returns the names and times of some records and lists from the future that this
// process has read. It reads each of them again, and omits those that were repaired.
func (s *Records) FutureRecords(ctx context.Context) (map[string]time.Time, error) {
	found := make(map[string]time.Time)
	for _, item := range s.groups.FutureItems() {
		ts, err := s.newestTimestamp(ctx, item)
		switch {
		case err != nil:
			return nil, err
		case s.FromTheFuture(ts):
			found[item.Name] = ts.Time()
		default:
			s.groups.ForgetFutureItem(item)
		}
	}
	return found, nil
}

func (s *Records) newestTimestamp(ctx context.Context, item quorum.Item) (format.Timestamp, error) {
	if item.IsList {
		list, err := s.SalvageList(ctx, item.Name)
		if err != nil {
			return 0, err
		}
		return list.newest, nil
	}
	rec, err := s.Read(ctx, item.Name)
	if err != nil {
		return 0, err
	}
	if rec == nil {
		return 0, nil
	}
	return rec.Timestamp, nil
}
