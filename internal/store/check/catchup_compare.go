package check

import (
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// differences maps each group to the write that it needs.
type differences map[uint32]difference

// difference is a write. Each element of its Data is one version of a record, or one entry of a
// log.
type difference struct {
	kv.Write
	isDamaged bool // The write replaces a damaged replica entirely.
}

// maxHealAttempts limits the attempts to heal a value that other writers keep changing.
const maxHealAttempts = 5

var (
	errComparisonExpired = errors.New("comparing the replicas of a record took too long")
	errChanged           = errors.New("a damaged replica was written to while it was being replaced")
)

// reconcile calls copyDifferences until no concurrent write interferes.
func (c *catchUp) reconcile(ctx context.Context, key string, compare func() (differences, error)) (err error) {
	for range maxHealAttempts {
		err = c.copyDifferences(ctx, key, compare)
		if !errors.Is(err, errChanged) {
			break
		}
	}
	return err
}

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
	// Intact replicas come first, because a rejected replica is briefly missing while it is healed.
	isDamaged := func(g uint32) bool { return second[g].isDamaged }
	intact := slices.DeleteFunc(slices.Clone(c.groups.IDs), isDamaged)
	damaged := slices.DeleteFunc(slices.Clone(c.groups.IDs), func(g uint32) bool { return !isDamaged(g) })
	for _, g := range slices.Concat(intact, damaged) {
		w := second[g].Write
		w.Data = intersection(first[g].Data, w.Data)
		write := c.write
		if isDamaged(g) {
			// A replacement must omit nothing, so the second comparison has to confirm the entire
			// first one. The first IfSum protects the entries that were appended since.
			if !first[g].isDamaged || len(intersection(w.Data, first[g].Data)) < len(first[g].Data) {
				return errChanged
			}
			w.IfSum = first[g].IfSum
			write = c.heal
		}
		if len(w.Data) == 0 {
			continue
		}
		if opt.Now().Sub(begun).Abs() > min(opt.Timeout, opt.TrashGrace/2) {
			return errComparisonExpired
		}
		if err := write(ctx, g, key, w); err != nil {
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
	return slices.DeleteFunc(slices.Clone(b), func(item []byte) bool { return !inA[string(item)] })
}

func (c *catchUp) compareRecord(ctx context.Context, name string) (differences, error) {
	replicas := make(map[uint32]quorum.Copy)
	var newest quorum.Copy
	var damaged []uint32
	for _, g := range c.groups.IDs {
		replica, err := c.groups.ReadCopy(ctx, g, name)
		if kv.IsUnreadable(err) {
			damaged = append(damaged, g)
		} else if err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
		replicas[g] = replica
		if replica.Newer(newest) {
			newest = replica
		}
	}
	if err := c.checkHealable(damaged, newest.Record != nil); err != nil {
		return nil, err
	}
	found := make(differences)
	for g, replica := range replicas {
		if newest.Newer(replica) {
			w := kv.Write{Data: [][]byte{newest.Raw}, Timestamp: newest.Record.Timestamp, Flags: format.RecordFlags(name), IfNotNewer: true}
			found[g] = difference{w, slices.Contains(damaged, g)}
		}
	}
	return found, nil
}

func (c *catchUp) compareLog(ctx context.Context, n store.Name, flags uint64) (differences, error) {
	replicas := make(map[uint32][]byte)
	var damaged []uint32
	var all []byte
	for _, g := range c.groups.IDs {
		replica, isDamaged, err := c.salvageLog(ctx, g, n.Key, flags)
		if err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
		replicas[g] = replica
		if isDamaged { // It is not a source, because a lost entry may be a tombstone.
			damaged = append(damaged, g)
		} else {
			all = append(all, replica...)
		}
	}
	if err := c.checkHealable(damaged, len(all) > 0); err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, nil // The log was removed after the listing.
	}
	found := make(differences)
	for g, replica := range replicas {
		own, _ := format.Frames(flags, replica)
		lacking, _ := format.Frames(flags, lackingEntries(n, flags, slices.Concat(own...), all))
		w := kv.Write{Data: lacking, Timestamp: c.store.Now(), Flags: flags}
		if slices.Contains(damaged, g) {
			// Its own entries stay, because an append may not have reached the other groups yet.
			w.Data = slices.Concat(own, lacking)
			w.IfSum = new(sha512.Sum512(replica))
			found[g] = difference{Write: w, isDamaged: true}
		} else if len(lacking) > 0 {
			w.Append = true
			found[g] = difference{Write: w}
		}
	}
	return found, nil
}

// checkHealable fails unless the replicas outside the damaged groups have every acknowledged write,
// which they do if they overlap every majority. hasSource says whether one of them exists.
func (c *catchUp) checkHealable(damaged []uint32, hasSource bool) error {
	hasEveryWrite := hasSource && c.intactOverlapMajorities(len(damaged))
	if len(damaged) == 0 || hasEveryWrite {
		return nil
	}
	return &unhealableError{damaged}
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
