package check

import (
	"bytes"
	"context"
	"crypto/sha512"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const remedyFuture = "if this machine's clock is correct, run fsck --rewrite-future; outside a cluster, stop all registries first"

// CheckFuture reports a record or log that has a timestamp far ahead of this machine's clock. Such
// a record cannot be changed until the clock reaches that timestamp. Chunks are not reported,
// because the record that refers to a chunk is reported instead.
func (c *Checker) CheckFuture(ctx context.Context, s *Copies) ([]Finding, error) {
	if s.Kind() == format.RecordChunk {
		return nil, nil
	}
	var newest format.Timestamp
	var groups []uint32
	err := c.eachTimestamp(ctx, s, func(group uint32, ts format.Timestamp) {
		if !c.groups.FromTheFuture(ts) {
			return
		}
		newest = max(newest, ts)
		if !slices.Contains(groups, group) {
			groups = append(groups, group)
		}
	})
	if err != nil {
		return nil, err
	}
	if newest == 0 {
		return nil, nil
	}
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign):
		return nil, nil
	case errors.Is(err, format.ErrDamaged):
		n.Key = s.ID.String()
	case err != nil:
		return nil, err
	}
	f := Finding{Problem: "record from the future", Path: n.Path, Remedy: remedyFuture,
		Detail: fmt.Sprintf("written at %s, %s ahead of this machine's clock", newest.Time().Format(time.RFC3339), newest.Time().Sub(c.store.Options().Now()).Round(time.Minute))}
	if n.Path == "" {
		f.Key = n.Key
	}
	if len(groups) < len(c.groups.IDs) {
		f.Groups = groups
	}
	return []Finding{f}, nil
}

// eachTimestamp calls f for the timestamps of all replicas of a record, including the timestamps in
// the servers' metadata and the timestamps in the record's data.
func (c *Checker) eachTimestamp(ctx context.Context, s *Copies, f func(group uint32, ts format.Timestamp)) error {
	for i, g := range c.groups.IDs {
		at := s.copies[i]
		if at.Flags == 0 {
			continue
		}
		f(g, at.Timestamp)
		if at.Kind() == format.RecordChunk {
			continue // a chunk's data has no timestamps
		}
		if err := c.Throttle(ctx, int(at.Size)); err != nil {
			return err
		}
		v, err := c.reader(s).ReadID(ctx, g, s.ID, 0, 0)
		switch {
		case kv.IsLost(err):
			continue
		case err != nil:
			return fmt.Errorf("group %d: %s: %w", g, s.ID, err)
		}
		format.Timestamps(at.Kind(), v.Data, func(ts format.Timestamp) { f(g, ts) })
		v.Release()
	}
	return nil
}

// Rewriter replaces timestamps that are in the future with current timestamps. The new timestamps
// keep their order, and are newer than all timestamps from correct clocks. No other writer may run
// at the same time.
//
// The mapping from old to new timestamps is called the plan. It is computed once from all
// timestamps, and is stored in a record until the rewrite is complete. An interrupted run is
// continued with the same plan, so that groups and records stay consistent.
type Rewriter struct {
	c *Checker
	// rename maps the name of a list to its new name. Some lists are named after a time, such as an
	// hour, and must be renamed if that time is in the future. rename returns all other names
	// unchanged.
	rename func(list string) string
	// trash serializes the rewrites of trash logs. Rewriting log A may append entries to log B. If
	// B were being rewritten at the same time, that rewrite would see an unexpected change, and
	// fail with ErrChangedMeanwhile.
	trash ctxlock.Mutex

	mu     sync.Mutex
	ahead  map[format.Timestamp]bool // the set of timestamps that are in the future
	newest format.Timestamp          // the newest timestamp that is not from the future
	plan   *futurePlan
}

// futurePlan maps future timestamps to corrected timestamps, and preserves their order. versions[0]
// is mapped to the first microsecond after "base", versions[1] to the second, and so on. "base" is
// the time at which the plan was computed.
type futurePlan struct {
	base     format.Timestamp
	versions []format.Timestamp // the future timestamps to correct, in ascending order
}

const (
	planKey = "clock:plan"
	// maxPlan is the maximum length of futurePlan.versions. It limits both the memory use and the
	// size of the record that stores the plan.
	maxPlan = 2_000_000
)

// NewRewriter returns a Rewriter. Call its methods in this order: Load, Collect for each record,
// Seal, Rewrite for each record, and Finish. If Load has found the stored mapping of an interrupted
// run, Collect and Seal do nothing.
func (c *Checker) NewRewriter(rename func(list string) string) *Rewriter {
	if rename == nil {
		rename = func(list string) string { return list }
	}
	return &Rewriter{c: c, rename: rename, trash: ctxlock.New(), ahead: make(map[format.Timestamp]bool)}
}

// Load reads the timestamp mapping (futurePlan) that an interrupted run has stored, so that this
// run continues with the same mapping. It is not an error if no mapping is stored. Every group must
// answer.
func (r *Rewriter) Load(ctx context.Context) error {
	rec, err := r.c.groups.ReadRecordEverywhere(ctx, planKey)
	if err != nil {
		return err
	}
	if !rec.Exists() || rec.Unknown() {
		return nil
	}
	plan, err := decodePlan(rec.Inline)
	if err == nil && !r.c.groups.FromTheFuture(plan.base) { // ignore a mapping that was computed while the clock was wrong
		r.plan = plan
	}
	return err
}

// Collect remembers those timestamps of a record that are in the future, so that Seal can compute
// their corrections.
func (r *Rewriter) Collect(ctx context.Context, s *Copies) ([]Finding, error) {
	if r.plan != nil {
		return nil, nil
	}
	err := r.c.eachTimestamp(ctx, s, func(_ uint32, ts format.Timestamp) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !r.c.groups.FromTheFuture(ts) {
			r.newest = max(r.newest, ts)
		} else if len(r.ahead) <= maxPlan {
			r.ahead[ts.Step(0)] = true
		}
	})
	return nil, err
}

// Seal computes the mapping (futurePlan) for the timestamps that Collect has gathered, and stores
// it in every group. It returns false if no timestamp is in the future.
func (r *Rewriter) Seal(ctx context.Context) (bool, error) {
	switch {
	case r.plan != nil:
		return true, nil
	case len(r.ahead) == 0:
		return false, nil
	case len(r.ahead) > maxPlan:
		return false, fmt.Errorf("more than %d changes have timestamps in the future, which is too many to rewrite", maxPlan)
	}
	gs := r.c.groups
	plan := &futurePlan{base: max(r.newest, gs.Clock.Next())}
	for v := range r.ahead {
		plan.versions = append(plan.versions, v)
	}
	slices.Sort(plan.versions)
	ts := gs.Clock.Next()
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: planKey, Inline: plan.encode()}
	for _, g := range gs.IDs {
		err := gs.Store.Write(ctx, g, format.RecordKey(planKey), kv.Write{Data: [][]byte{rec.Encode()}, Timestamp: ts, Flags: format.RecordFlags(planKey)})
		if err != nil {
			return false, fmt.Errorf("group %d: %w", g, err)
		}
	}
	r.plan, r.ahead = plan, nil
	return true, nil
}

// ErrChangedMeanwhile means that a record was changed while it was being rewritten, which shows
// that a registry is still running. Callers put the key before this error's text, as in "group 1:
// KEY was changed by a running registry; ...".
var ErrChangedMeanwhile = errors.New("was changed by a running registry; stop all registries, and run this command again")

// Rewrite corrects the future timestamps in all replicas of a record.
func (r *Rewriter) Rewrite(ctx context.Context, s *Copies) ([]Finding, error) {
	affected := false
	err := r.c.eachTimestamp(ctx, s, func(_ uint32, ts format.Timestamp) { affected = affected || r.plan.now(ts) != ts })
	if err != nil {
		return nil, err
	}
	if !affected {
		return nil, nil
	}
	n, err := r.c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign), errors.Is(err, format.ErrDamaged):
		return nil, nil // CheckFuture reports the remaining timestamps, and "scrub" reports the damage
	case err != nil:
		return nil, err
	}
	for i, g := range r.c.groups.IDs {
		if s.copies[i].Flags == 0 {
			continue
		}
		if err := r.c.Throttle(ctx, int(s.copies[i].Size)); err != nil {
			return nil, err
		}
		err := r.rewrite(ctx, g, n, s.copies[i])
		switch {
		case kv.IsConflict(err):
			return nil, fmt.Errorf("group %d: %s %w", g, n.Key, ErrChangedMeanwhile)
		case err != nil && !kv.IsLost(err):
			return nil, fmt.Errorf("group %d: %s: %w", g, n.Key, err)
		}
	}
	if s.Kind() == format.RecordChunk {
		return nil, nil
	}
	f := Finding{Problem: "record from the future", Path: n.Path, Repaired: true}
	if n.Path == "" {
		f.Key = n.Key
	}
	return []Finding{f}, nil
}

// rewrite corrects the future timestamps in one group's replica of a record.
func (r *Rewriter) rewrite(ctx context.Context, g uint32, n store.Name, at kv.RecordInfo) error {
	store := r.c.groups.Store
	kind, ts := at.Kind(), r.plan.now(at.Timestamp)
	if kind == format.RecordCursor {
		// Remove the trash cursor (format.CursorKey) instead of rewriting it. That is safe, because
		// the cursor only lets a scan of the trash skip the hours that are already empty.
		return store.Remove(ctx, g, n.Key)
	}
	if kind == format.RecordTrash {
		if err := r.trash.LockContext(ctx); err != nil {
			return err
		}
		defer r.trash.Unlock()
	}
	v, err := store.Read(ctx, g, n.Key, 0, 0)
	if err != nil {
		return err
	}
	old := bytes.Clone(v.Data)
	v.Release()
	if kind == format.RecordChunk {
		return store.Write(ctx, g, n.Key, kv.Write{Data: [][]byte{old}, Timestamp: ts, Flags: at.Flags})
	}
	if kind == format.RecordTrash {
		return r.moveTrash(ctx, g, n.Key, old, at.Flags)
	}
	list := ""
	if kind == format.RecordList {
		list = r.rename(n.Path)
	}
	value, err := format.Restamp(kind, old, list, r.plan.now)
	if err != nil {
		return err
	}
	if list != "" && list != n.Path {
		err := store.Write(ctx, g, list, kv.Write{Data: [][]byte{value}, Timestamp: ts, Flags: at.Flags, Append: true})
		if err != nil {
			return err
		}
		return store.Remove(ctx, g, n.Key)
	}
	if list != "" {
		// A running registry notices a rewritten list only if its last entry has changed or moved.
		name := format.ListEntry{Type: format.ListName, Timestamp: 1, Name: list}
		value = append(name.Append(nil), value...)
	}
	sum := sha512.Sum512(old)
	return store.Write(ctx, g, n.Key, kv.Write{Data: [][]byte{value}, Timestamp: ts, Flags: at.Flags, IfSum: &sum})
}

// moveTrash corrects the timestamps in one group's replica of a trash log. Each hour has its own
// log, so moveTrash moves each entry to the log for its corrected hour, and then removes the old
// log. If the clock was only minutes ahead, some entries may keep their hour. The old log then
// stays, with only those entries.
func (r *Rewriter) moveTrash(ctx context.Context, g uint32, key string, old []byte, flags uint64) error {
	store := r.c.groups.Store
	hours := make(map[int64][]byte)
	var newest format.Timestamp
	value, err := format.Restamp(format.RecordTrash, old, "", r.plan.now)
	if err != nil {
		return err
	}
	format.EachTrash(value, func(e format.TrashEntry) {
		hour := format.TrashHour(e.Timestamp)
		hours[hour] = append(hours[hour], e.Encode()...)
		newest = max(newest, e.Timestamp)
	})
	var staying []byte
	for hour, b := range hours {
		if format.TrashKey(hour) == key {
			staying = b
			continue
		}
		err := store.Write(ctx, g, format.TrashKey(hour), kv.Write{Data: [][]byte{b}, Timestamp: newest, Flags: flags, Append: true})
		if err != nil {
			return err
		}
	}
	if staying == nil {
		return store.Remove(ctx, g, key)
	}
	sum := sha512.Sum512(old)
	return store.Write(ctx, g, key, kv.Write{Data: [][]byte{staying}, Timestamp: newest, Flags: flags, IfSum: &sum})
}

// Finish removes the stored timestamp mapping (futurePlan) from every group.
func (r *Rewriter) Finish(ctx context.Context) error {
	return r.c.groups.RemoveEverywhere(ctx, planKey)
}

// now returns the corrected timestamp for ts, or ts itself if it needs no correction.
func (p *futurePlan) now(ts format.Timestamp) format.Timestamp {
	i, ok := slices.BinarySearch(p.versions, ts.Step(0))
	if !ok {
		return ts
	}
	return (p.base/format.Tags+format.Timestamp(i)+1)*format.Tags + format.RepairedSlot + ts%format.Stamps
}

func (p *futurePlan) encode() []byte {
	b := binary.AppendUvarint(nil, uint64(p.base))
	last := format.Timestamp(0)
	for _, v := range p.versions {
		b = binary.AppendUvarint(b, uint64(v-last))
		last = v
	}
	return b
}

func decodePlan(b []byte) (*futurePlan, error) {
	p := &futurePlan{}
	last, first := format.Timestamp(0), true
	for len(b) > 0 {
		v, n := binary.Uvarint(b)
		if n <= 0 || len(p.versions) > maxPlan {
			return nil, fmt.Errorf("%s: %w", planKey, format.ErrDamaged)
		}
		b = b[n:]
		if first {
			p.base, first = format.Timestamp(v), false
			continue
		}
		last += format.Timestamp(v)
		p.versions = append(p.versions, last)
	}
	return p, nil
}
