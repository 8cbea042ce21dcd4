package check

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// differences maps each group to the write that it lacks. Each element of the write's Data is one
// version of a record, or one entry of a log.
type differences map[uint32]kv.Write

var errComparisonExpired = errors.New("comparing the replicas of a record took too long")

// copyDifferences writes what compare finds missing. Tombstones are removed eventually, and writing
// an older version after that would bring deleted data back. Two precautions prevent that:
//
//   - A comparison can read a stale replica just before a tombstone is removed, and the others just
//     after. The removal replaces all stale replicas first, so a second comparison cannot find the
//     same version. Only what both have found is written.
//   - The process can pause until a later deletion has lost its tombstone. So a comparison expires
//     well before a tombstone does.
func (c *catchUp) copyDifferences(ctx context.Context, key string, compare func() (differences, error)) error {
	first, err := compare()
	if err != nil {
		return err
	}
	if len(first) == 0 {
		return nil
	}
	opt := c.store.Options()
	begun := opt.Now().Round(0) // The monotonic clock stops while the machine is suspended.
	second, err := compare()
	if err != nil {
		return err
	}
	for _, g := range c.groups.IDs {
		w := second[g]
		w.Data = intersection(first[g].Data, w.Data)
		if len(w.Data) == 0 {
			continue
		}
		if opt.Now().Sub(begun).Abs() > min(opt.Timeout, opt.TrashGrace/2) {
			return errComparisonExpired
		}
		if err := c.write(ctx, g, key, w); err != nil {
			return err
		}
	}
	return nil
}

func intersection(a, b [][]byte) [][]byte {
	inA := make(map[string]bool, len(a))
	for _, item := range a {
		inA[string(item)] = true
	}
	return slices.DeleteFunc(b, func(item []byte) bool { return !inA[string(item)] })
}

func (c *catchUp) compareRecord(ctx context.Context, name string) (differences, error) {
	replicas := make(map[uint32]quorum.Copy)
	var newest quorum.Copy
	for _, g := range c.groups.IDs {
		replica, err := c.groups.ReadCopy(ctx, g, name)
		if err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
		replicas[g] = replica
		if replica.Newer(newest) {
			newest = replica
		}
	}
	found := make(differences)
	for g, replica := range replicas {
		if newest.Newer(replica) {
			found[g] = kv.Write{Data: [][]byte{newest.Raw}, Timestamp: newest.Record.Timestamp, Flags: format.RecordFlags(name), IfNotNewer: true}
		}
	}
	return found, nil
}

func (c *catchUp) compareLog(ctx context.Context, n store.Name, flags uint64) (differences, error) {
	replicas := make(map[uint32][]byte)
	var all []byte
	for _, g := range c.groups.IDs {
		replica, err := c.groups.ReadGroupLog(ctx, g, n.Key)
		if _, intact := format.Frames(flags, replica); err == nil && !intact {
			err = format.ErrDamaged // The lost entry may be a tombstone.
		}
		if err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
		replicas[g] = replica
		all = append(all, replica...)
	}
	if len(all) == 0 {
		return nil, nil // The log was removed after the listing.
	}
	found := make(differences)
	for g, replica := range replicas {
		if entries, _ := format.Frames(flags, lackingEntries(n, flags, replica, all)); len(entries) > 0 {
			found[g] = kv.Write{Data: entries, Timestamp: c.store.Now(), Flags: flags, Append: true}
		}
	}
	return found, nil
}

// lackingEntries returns the entries of all that would change the state of a replica.
func lackingEntries(n store.Name, flags uint64, replica, all []byte) []byte {
	switch flags {
	case format.FlagsList:
		return applied(store.NewList(n.Path), replica).Lacks(applied(store.NewList(n.Path), all))
	case format.FlagsDirLog:
		return applied(&format.LogState{Path: n.Path}, replica).Lacks(applied(&format.LogState{}, all))
	}
	return format.Lacking(flags, replica, all)
}

func applied[S store.Summary](state S, log []byte) S {
	state.Add(log)
	return state
}
