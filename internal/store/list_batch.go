package store

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// BulkReads is the recommended batch size for jobs that read many records or lists, such as garbage
// collection and usage reports. A node's cost per record is much lower in a batch of this size than
// in a small batch.
const BulkReads = 1024

// ListAll reads several lists from a majority of the groups, with one batch for each group. It is
// meant for scans over many lists. Short lists therefore bypass the cache, so that a scan does not
// evict the lists that client requests need.
func (s *Records) ListAll(ctx context.Context, names ...string) ([]*List, error) {
	var lists []*List
	err := s.EachList(ctx, names, func(_ int, l *List) error {
		lists = append(lists, l)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return lists, nil
}

// EachList is like ListAll, but passes the lists to f in order, until f fails. It reads a long list
// only when it is that list's turn, so that the lists are not all in memory at once.
func (s *Records) EachList(ctx context.Context, names []string, f func(i int, l *List) error) error {
	if len(names) == 0 {
		return nil
	}
	answers, err := quorum.Ask(ctx, s.groups, func(ctx context.Context, group uint32) ([][]byte, error) {
		return s.readShortLists(ctx, group, names)
	}, nil)
	if err != nil {
		return pathError("list", names[0], err)
	}
	for i, name := range names {
		l, complete := NewList(name), true
		for _, a := range answers {
			used, _, damaged := l.Add(a.Value[i])
			complete = complete && a.Value[i] != nil && used == len(a.Value[i]) && !damaged
		}
		if !complete {
			if l, err = s.List(ctx, name); err != nil {
				return err
			}
		}
		if err := f(i, l); err != nil {
			return err
		}
	}
	return nil
}

// Revisions returns the revision of each named list. A revision is a number that changes whenever
// the list changes (see kv.Watcher), or 0 if it is unknown. All revisions are 0 if the backend does
// not track them.
func (s *Records) Revisions(ctx context.Context, names ...string) ([]uint64, error) {
	w, ok := s.groups.Store.(kv.Watcher)
	if !ok || len(s.groups.IDs) > 1 {
		return make([]uint64, len(names)), nil
	}
	revisions, err := w.Revisions(ctx, s.groups.IDs[0], names)
	if err != nil {
		return nil, pathError("list", names[0], err)
	}
	return revisions, nil
}

// readShortLists reads the named lists from one group, and returns one log for each name. A log is
// nil if it could not be read completely, because the list is damaged, unreadable, or longer than
// shortList bytes. A list that does not exist has an empty, non-nil log. Read errors are returned
// only if every log is nil.
func (s *Records) readShortLists(ctx context.Context, group uint32, names []string) (logs [][]byte, err error) {
	parts := make([]kv.Part, len(names))
	for i, name := range names {
		parts[i] = kv.Part{Key: name, Size: shortList}
	}
	s.groups.Send(ctx, group, parts)
	logs = make([][]byte, len(names))
	for i := range parts {
		switch p := &parts[i]; {
		case kv.IsNotFound(p.Err), kv.IsPastEnd(p.Err), p.Err == nil && p.Value.Size == uint64(len(p.Value.Data)):
			logs[i] = append([]byte{}, p.Value.Data...)
		case p.Err != nil && !kv.IsDamage(p.Err):
			err = p.Err
		}
		parts[i].Value.Release()
	}
	if slices.ContainsFunc(logs, func(log []byte) bool { return log != nil }) {
		err = nil // ignore the error: the lists that could not be read are read again one by one
	}
	return logs, err
}
