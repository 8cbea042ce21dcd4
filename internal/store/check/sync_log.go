package check

import (
	"context"
	"crypto/sha512"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// Log describes a directory log or a list whose replicas SyncLog or RepairLog compares.
type Log[S store.State[S]] struct {
	Key   string
	Name  string // the name under which findings report the log
	What  string // the kind of log, such as "list"
	Flags uint64
	Empty func(key string) S // returns the state of a log without entries
	// MayLackEntries, if not nil, is called before a damaged replica is replaced, and can forbid
	// that. A log that may lack entries stays damaged, because that is how its readers know.
	MayLackEntries func(context.Context) bool
	// Remedy restores the entries of such a log. By default, package schema names it.
	Remedy string
}

// logCopy is one group's copy of a log.
type logCopy[S any] struct {
	group      uint32
	raw        []byte
	unreadable bool // true if the group could not return the log; the field "raw" is then empty
	valid      bool // true if the field "raw" holds only valid entries
	state      S
}

// readLogs reads a log from every group, and passes each replica to the callback "take". A replica
// is passed as unreadable if it is damaged, or if its server rejects the read (see kv.IsRejected).
// A rejection makes readLogs fail only if no other group has returned the log. Any other read error
// always makes it fail.
func (c *Checker) readLogs(ctx context.Context, key string, take func(group int, raw []byte, unreadable bool)) error {
	var rejected error
	found := false
	for i, g := range c.groups.IDs {
		raw, err := c.groups.ReadGroupLog(ctx, g, key)
		if err != nil && !kv.IsUnreadable(err) {
			return fmt.Errorf("group %d: %w", g, err)
		}
		if kv.IsRejected(err) {
			rejected = fmt.Errorf("group %d: %s: %w", g, key, err)
		}
		found = found || err == nil && len(raw) > 0
		if err := c.Throttle(ctx, len(raw)); err != nil {
			return err
		}
		take(i, raw, err != nil)
	}
	if found {
		return nil
	}
	return rejected
}

// salvageLog returns as many bytes of one group's replica of a log as are readable. The replica is
// damaged if it has invalid bytes, fails its checksum, or is rejected by its server.
func (c *Checker) salvageLog(ctx context.Context, group uint32, key string, flags uint64) (raw []byte, isDamaged bool, err error) {
	raw, err = c.groups.ReadGroupLog(ctx, group, key)
	if !kv.IsUnreadable(err) {
		_, isIntact := format.Frames(flags, raw)
		return raw, !isIntact, err
	}
	raw, err = c.groups.SalvageLog(ctx, group, key)
	if kv.IsUnreadable(err) {
		return nil, true, nil
	}
	return raw, true, err
}

// read returns each group's copy of the log, and the state that results from merging the copies.
func (l *Log[S]) read(ctx context.Context, c *Checker) (copies []logCopy[S], merged S, err error) {
	merged = l.Empty(l.Key)
	err = c.readLogs(ctx, l.Key, func(i int, raw []byte, unreadable bool) {
		one := logCopy[S]{group: c.groups.IDs[i], raw: raw, unreadable: unreadable, state: l.Empty(l.Key)}
		if !unreadable {
			used, _, damaged := one.state.Add(raw)
			one.valid = !damaged && used == len(raw)
			merged.Add(raw)
		}
		copies = append(copies, one)
	})
	return copies, merged, err
}

// RepairLog replaces each damaged replica of a log with the valid entries of all replicas. The
// second result is the number of groups that either returned the log or answered that it does not
// exist.
func RepairLog[S store.State[S]](ctx context.Context, c *Checker, l Log[S]) (findings []Finding, readable int, err error) {
	copies, _, err := l.read(ctx, c)
	if err != nil {
		return nil, 0, err
	}
	for _, one := range copies {
		if !one.unreadable {
			readable++
		}
	}
	return l.repair(ctx, c, copies), readable, nil
}

func (l *Log[S]) repair(ctx context.Context, c *Checker, copies []logCopy[S]) (findings []Finding) {
	var raws [][]byte
	damaged, hasSource := 0, false
	for _, one := range copies {
		raws = append(raws, one.raw)
		hasSource = hasSource || one.valid && len(one.raw) > 0
		if !one.valid {
			damaged++
		}
	}
	if damaged == 0 {
		return nil
	}
	repairable := hasSource && c.intactOverlapMajorities(damaged)
	if repairable && l.MayLackEntries != nil {
		repairable = !l.MayLackEntries(ctx)
	}
	for _, one := range copies {
		if one.valid {
			continue
		}
		f := Finding{Problem: Problem("damaged " + l.What), Path: l.Name, Groups: []uint32{one.group}, Remedy: remedyScrub}
		if !repairable {
			findings = append(findings, l.unrepairable(c, f, hasSource))
			continue
		}
		findings = append(findings, c.Repair(f, func() error {
			b := store.Joined(l.Key, l.Empty, raws...)
			if len(b) == 0 {
				return c.groups.Store.Remove(ctx, one.group, l.Key)
			}
			w := kv.Write{Data: [][]byte{b}, Timestamp: c.groups.Clock.Next(), Flags: l.Flags}
			if !one.unreadable { // make the write conditional, so that concurrent appends are not lost
				sum := sha512.Sum512(one.raw)
				w.IfSum = &sum
			}
			return c.writeReplica(ctx, one.group, l.Key, w)
		}))
	}
	return findings
}

// intactOverlapMajorities reports whether the undamaged replicas of a value include a member of
// every majority.
func (c *Checker) intactOverlapMajorities(damaged int) bool { return 2*damaged <= len(c.groups.IDs) }

func (l *Log[S]) unrepairable(c *Checker, f Finding, hasSource bool) Finding {
	if l.Remedy != "" {
		f.Remedy = l.Remedy
		return f
	}
	c.store.Suspect(store.DamagedList, l.Key)
	cause := "no group has an intact replica"
	if hasSource {
		cause = "too few groups have an intact replica"
	}
	f.Remedy = cause + "; run " + schema.Of(l.Key).Remedy()
	return f
}

// RebuildLog replaces each damaged replica of a log with the valid entries of all replicas, and the
// restored entries. A replica loses its damage and gains those entries in one write, so an
// interruption is safe.
func RebuildLog[S store.State[S]](ctx context.Context, c *Checker, l Log[S], restored []byte) (err error) {
	for range maxHealAttempts {
		err = l.rebuild(ctx, c, restored)
		if !kv.IsConflict(err) {
			return err
		}
	}
	return errChanged
}

func (l *Log[S]) rebuild(ctx context.Context, c *Checker, restored []byte) error {
	parts := [][]byte{restored}
	sums := make(map[uint32]*[sha512.Size]byte) // of the damaged replicas
	for _, g := range c.groups.IDs {
		raw, isDamaged, err := c.salvageLog(ctx, g, l.Key, l.Flags)
		if err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
		parts = append(parts, raw)
		if isDamaged {
			sums[g] = new(sha512.Sum512(raw))
		}
	}
	log := store.Joined(l.Key, l.Empty, parts...)
	for g, sum := range sums {
		w := kv.Write{Data: [][]byte{log}, Timestamp: c.groups.Clock.Next(), Flags: l.Flags, IfSum: sum}
		if err := c.writeReplica(ctx, g, l.Key, w); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}

// SyncLog repairs a log like RepairLog, and also appends the entries that each group lacks.
func SyncLog[S store.State[S]](ctx context.Context, c *Checker, l Log[S]) ([]Finding, error) {
	for attempt := 0; ; attempt++ {
		copies, merged, err := l.read(ctx, c)
		if err != nil {
			return nil, err
		}
		var lacking []uint32
		missing := make(map[uint32][]byte)
		for _, one := range copies {
			if !one.valid {
				continue
			}
			if b := one.state.Lacks(merged); len(b) > 0 {
				lacking = append(lacking, one.group)
				missing[one.group] = b
			}
		}
		// The difference may come from a write in progress, so compare once more.
		mayBeChanging := !c.Old(merged.Newest()) || l.Key == quorum.WritersList // Its timestamps are counters.
		if len(lacking) > 0 && attempt == 0 && mayBeChanging {
			if err := sleep.For(ctx, 2*quorum.StraggleGrace); err != nil {
				return nil, err
			}
			continue
		}
		restored := c.Restore(Problem("incomplete "+l.What), l.Name, "", lacking, func(g uint32) error {
			return c.groups.Store.Write(ctx, g, l.Key, kv.Write{
				Data: [][]byte{missing[g]}, Timestamp: c.groups.Clock.Next(), Flags: l.Flags, Append: true,
			})
		})
		return slices.Concat(l.repair(ctx, c, copies), restored), nil
	}
}
