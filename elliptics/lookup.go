package elliptics

import (
	"cmp"
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Lookup returns the location, size and timestamp of a record. It tries the groups in order until
// one succeeds. Most servers answer the lookup of an empty record with ErrNotFound, even though
// Read can read that record.
func (s *Session) Lookup(ctx context.Context, key Key) (GroupResult, error) {
	return s.LookupWithFlags(ctx, key, 0)
}

// LookupWithFlags is like Lookup, but adds header flags, such as wire.FlagCheckDisk.
func (s *Session) LookupWithFlags(ctx context.Context, key Key, flags wire.Flags) (GroupResult, error) {
	return inFirstGroup(ctx, s, "lookup", key, func(g uint32) (GroupResult, error) {
		info, err := s.lookupGroup(ctx, g, key, flags)
		return GroupResult{g, info, err}, err
	})
}

// LookupAll looks up a record in all groups in parallel.
func (s *Session) LookupAll(ctx context.Context, key Key) ([]GroupResult, error) {
	return s.inAllGroups(ctx, "lookup", key, func(g uint32) (FileInfo, error) { return s.lookupGroup(ctx, g, key, 0) })
}

// LookupChecksum is like LookupAll, but also returns the SHA-512 of the record in each group. The
// servers compute the checksum by reading the entire record.
func (s *Session) LookupChecksum(ctx context.Context, key Key) ([]GroupResult, error) {
	return s.inAllGroups(ctx, "lookup", key, func(g uint32) (FileInfo, error) {
		return s.lookupGroup(ctx, g, key, wire.FlagChecksum)
	})
}

func (s *Session) lookupGroup(ctx context.Context, group uint32, key Key, flags wire.Flags) (info FileInfo, err error) {
	if s.ioFlags&wire.IONoCache != 0 {
		flags |= wire.FlagNoCache
	}
	p, err := s.single(ctx, "lookup", group, wire.Header{ID: key, Command: wire.CmdLookup, Flags: flags}, nil, nil)
	if err != nil {
		return info, err
	}
	return p.fileInfo("lookup", group)
}

// LookupLatest looks up a record in all groups in parallel, and returns the groups that have it,
// newest timestamp first. Groups with equal timestamps keep the session's order. LookupLatest fails
// if too few groups have the record for the session's checker. An empty record counts as missing.
func (s *Session) LookupLatest(ctx context.Context, key Key) ([]GroupResult, error) {
	results, err := s.LookupAll(ctx, key)
	if err != nil {
		return nil, err
	}
	return newestFirst(results), nil
}

func newestFirst(results []GroupResult) []GroupResult {
	found := slices.DeleteFunc(slices.Clone(results), func(r GroupResult) bool { return r.Err != nil })
	slices.SortStableFunc(found, func(a, b GroupResult) int { return b.Info.Timestamp.Compare(a.Info.Timestamp) })
	return found
}

// LookupQuorum looks up a record in all groups in parallel. As soon as more than half of the groups
// report the same timestamp, it returns those groups. Otherwise it returns the groups with the
// newest timestamp, even if they are a minority; the caller decides whether these groups suffice.
// It fails if no group has the record.
func (s *Session) LookupQuorum(ctx context.Context, key Key) ([]GroupResult, error) {
	if len(s.groups) == 0 {
		return nil, s.noGroups("lookup", key)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // cancels the lookups still in flight
	answers := make(chan GroupResult, len(s.groups))
	for _, g := range s.groups {
		go func() {
			info, err := s.lookupGroup(ctx, g, key, 0)
			answers <- GroupResult{g, info, err}
		}()
	}
	var results []GroupResult
	same := make(map[Time][]GroupResult)
	var newest Time
	for range s.groups {
		r := <-answers // Cannot block forever, because every request honors ctx and the timeout.
		results = append(results, r)
		if r.Err != nil {
			continue
		}
		t := r.Info.Timestamp
		same[t] = append(same[t], r)
		if len(same[t]) > len(s.groups)/2 {
			return same[t], nil
		}
		if len(same) == 1 || t.Compare(newest) > 0 {
			newest = t
		}
	}
	if len(same) == 0 {
		slices.SortFunc(results, func(a, b GroupResult) int {
			return cmp.Compare(slices.Index(s.groups, a.Group), slices.Index(s.groups, b.Group))
		})
		return nil, &GroupsError{Op: "lookup", Key: key, Need: 1, Groups: results}
	}
	return same[newest], nil
}
