package elliptics

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// ReadLatest reads the newest version of a record. It looks up the record in all groups, and reads
// from the group with the newest timestamp. If that read fails, it tries the next newest group. It
// compares only the timestamps, which come from the writers' clocks, and not the sizes or contents.
//
// ReadLatest fails if too few groups have the record for the session's checker. An empty record
// counts as missing.
func (s *Session) ReadLatest(ctx context.Context, key Key, offset, size uint64) (*Record, error) {
	results, err := s.LookupAll(ctx, key)
	if err != nil {
		return nil, err
	}
	found := newestFirst(results)
	groups := make([]uint32, len(found))
	for i, r := range found {
		groups[i] = r.Group
	}
	from := s.WithGroups(groups...)
	from.writeBack = false
	r, failed, err := from.readFirst(ctx, key, offset, size)
	if err != nil {
		return r, err
	}
	if !s.writeBack || offset != 0 {
		return r, nil
	}
	for _, l := range results {
		if errors.Is(l.Err, wire.ErrNotFound) || l.Err == nil && l.Info.Timestamp.Compare(r.Timestamp) < 0 {
			failed = append(failed, GroupResult{Group: l.Group, Err: wire.ErrNotFound})
		}
	}
	s.repairGroups(ctx, r, key, failed)
	return r, nil
}

// readFirst reads from the first group that succeeds. It also returns the results of the groups
// that were tried earlier and failed.
func (s *Session) readFirst(ctx context.Context, key Key, offset, size uint64) (*Record, []GroupResult, error) {
	var failed []GroupResult
	r, err := inFirstGroup(ctx, s, "read", key, func(g uint32) (*Record, error) {
		r, err := s.readGroup(ctx, g, key, offset, size, s.ioFlags)
		if err != nil {
			failed = append(failed, GroupResult{Group: g, Err: err})
		}
		return r, err
	})
	return r, failed, err
}

// repairGroups writes a record, if it was read in full, to the groups where it is missing or
// damaged. It never replaces a newer record. Errors are only logged, because the read has
// succeeded.
func (s *Session) repairGroups(ctx context.Context, r *Record, key Key, failed []GroupResult) {
	if uint64(len(r.Data)) != r.TotalSize {
		return
	}
	var groups []uint32
	for _, f := range failed {
		if errors.Is(f.Err, wire.ErrNotFound) || errors.Is(f.Err, wire.ErrChecksum) {
			groups = append(groups, f.Group)
		}
	}
	if len(groups) == 0 {
		return
	}
	attr := wire.IOAttr{ID: key, Timestamp: r.Timestamp, UserFlags: r.UserFlags, Flags: wire.IOCASTimestamp}
	if len(r.Data) == 0 { // an empty record needs a write with both the prepare and commit flags
		attr.Flags |= wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite
	}
	_, err := s.WithGroups(groups...).WithChecker(All).inAllGroups(ctx, "write back", key, func(g uint32) (FileInfo, error) {
		return s.writeGroup(ctx, g, wire.Header{ID: key, Command: wire.CmdWrite}, attr, [][]byte{r.Data})
	})
	if err != nil {
		s.client.cfg.Logger.Warn("could not write a record back to groups that lack it", "error", err)
	}
}
