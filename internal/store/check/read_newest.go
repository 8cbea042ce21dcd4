package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ReadNewest identifies a stored value that Checker.Slice has listed. The result depends on the
// kind of value:
//   - For a list, it returns only the name.
//   - For a record that is not a file (see format.Unlisted), it returns the name and the newest
//     readable replica, or format.ErrDamaged if all replicas are damaged.
//   - For any other value, it returns an empty name.
func (c *Checker) ReadNewest(ctx context.Context, s *Copies) (name string, rec *format.Record, err error) {
	kind := s.Kind()
	size := uint64(kv.MaxRecord)
	switch kind {
	case format.RecordUnlisted:
	case format.RecordList:
		size = store.ListHead
	default:
		return "", nil, nil
	}
	if err := c.Throttle(ctx, int(min(s.Size(), size))); err != nil {
		return "", nil, err
	}
	order := make([]int, len(s.copies))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(s.copies[b].Timestamp, s.copies[a].Timestamp) })
	damaged := false
	var rejected error
	for _, i := range order {
		if s.copies[i].Flags == 0 {
			continue
		}
		decode := func(b []byte) (err error) {
			if kind == format.RecordList {
				name = format.ListOwner(b)
				return nil
			}
			if rec, err = format.DecodeRecord("", b); err == nil {
				name = rec.Name
			}
			return err
		}
		err := store.ReadID(ctx, c.reader(s), c.groups.IDs[i], s.ID, size, decode)
		if err == nil && kind == format.RecordList && name == "" {
			// A repair or a compaction can leave the entry with the name anywhere in the list.
			if err := c.Throttle(ctx, int(min(s.Size(), kv.MaxRecord))); err != nil {
				return "", nil, err
			}
			err = store.ReadID(ctx, c.reader(s), c.groups.IDs[i], s.ID, kv.MaxRecord, decode)
		}
		switch {
		case err == nil && name != "" && c.groups.Store.ID(keyOf(name, rec)) == s.ID:
			c.noteEvicted(rec)
			return name, rec, nil
		case kv.IsRejected(err):
			rejected = fmt.Errorf("group %d: %w", c.groups.IDs[i], err)
		case err != nil && !kv.IsLost(err):
			return "", nil, fmt.Errorf("group %d: %w", c.groups.IDs[i], err)
		}
		damaged = damaged || kv.IsDamage(err)
	}
	if rejected != nil {
		return "", nil, rejected
	}
	if damaged && kind == format.RecordUnlisted {
		return "", nil, format.ErrDamaged
	}
	return "", nil, nil // skip a value of another namespace, or a damaged list, which "scrub" reports
}

// keyOf returns the key of a record or, if rec is nil, the key of the named list.
func keyOf(name string, rec *format.Record) string {
	if rec == nil {
		return name
	}
	return format.RecordKey(name)
}
