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
	// Lossy permits repairing a log even if no group has an intact replica, although entries may
	// then be lost. If Lossy is false, such a log stays damaged, so that readers know that entries
	// may be missing. For example, garbage collection keeps an object whose log of back-references
	// is damaged.
	Lossy bool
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
	repairable := l.Lossy
	for _, one := range copies {
		raws = append(raws, one.raw)
		repairable = repairable || one.valid && len(one.raw) > 0
	}
	for _, one := range copies {
		if one.valid {
			continue
		}
		f := Finding{Problem: Problem("damaged " + l.What), Path: l.Name, Groups: []uint32{one.group}, Remedy: remedyScrub}
		if !repairable {
			c.store.Suspect(store.DamagedList, l.Key)
			f.Remedy = "no group has an intact replica; run " + schema.Of(l.Key).Remedy()
			findings = append(findings, f)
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
