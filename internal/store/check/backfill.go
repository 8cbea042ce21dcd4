package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// parallelChunks and parallelRecords limit how many chunks and how many other records a backfill
// copies concurrently. The limit for records is higher, because records are small and the cost of
// copying one is mostly latency.
const (
	parallelChunks  = 4
	parallelRecords = 64
)

// ErrMajorityLost means that so many groups have lost records that the remaining groups may lack
// acknowledged writes. Callers put the groups before this error's text, as in "groups [1 2] have
// new or wiped disks, and ...".
var ErrMajorityLost = errors.New("have new or wiped disks, and the remaining groups may lack the latest changes: " +
	"mount the old disks or, if they are gone permanently or mounted again already, run \"elliptics-registry scrub --accept-loss\"; " + kv.RemedyRecoveryTool)

// AcceptLoss is like Backfill, but proceeds even if acknowledged writes may have been lost (see
// ErrMajorityLost). If it is interrupted, the groups that it was backfilling stay out of the
// quorum.
func (c *Checker) AcceptLoss(ctx context.Context) error {
	all, err := c.groups.SyncStates(ctx)
	if err != nil {
		return err
	}
	if len(all.OutOfSync()) == 0 {
		return nil
	}
	// Use a separate Checker whose options forbid discarding or quarantining records, as the
	// background backfill does. A backfill does not report its findings, so the operator would
	// never learn of such changes.
	copier := NewChecker(c.store, Options{Repair: true, Incomplete: true, Throttle: c.opt.Throttle, skipDamaged: true})
	c.store.Options().Logger.Info("copying the remaining records to the new disks", "groups", all.OutOfSync())
	_, err = copier.backfill(ctx, all, all.OutOfSync())
	return err
}

// Backfill copies the missing records to the groups that are not in sync, marks those groups as in
// sync, and returns their IDs. If a group is unlistable, Backfill still copies what it can find,
// but succeeds only if that includes every acknowledged write. If a node is unreachable, Backfill
// copies the records of the other groups, and fails. Several processes may backfill concurrently:
// each process starts at a random part of the key space, and skips the records that are already
// present.
func (c *Checker) Backfill(ctx context.Context) (backfilled []uint32, err error) {
	backfilled, err = c.backfillFromAll(ctx)
	if err == nil || ctx.Err() != nil {
		return backfilled, err
	}
	if copyErr := c.copyAmongReachable(ctx); copyErr != nil {
		return nil, fmt.Errorf("%w; copying among the other groups has failed too: %w", err, copyErr)
	}
	return nil, err
}

// backfillFromAll is like Backfill, but needs every node.
func (c *Checker) backfillFromAll(ctx context.Context) (backfilled []uint32, err error) {
	all, err := c.groups.SyncStates(ctx)
	if err == nil && !agreeOnGroupCount(all) { // the cached group counts may merely be stale
		all, err = c.groups.RefreshSyncStates(ctx)
	}
	if err != nil {
		return nil, err
	}
	targets := all.OutOfSync()
	switch {
	case all.MajorityLost():
		return nil, fmt.Errorf("groups %v %w", targets, ErrMajorityLost)
	case all.BootstrappedTwice():
		targets = c.groups.IDs
	case all.GroupCount() == 0 && len(targets) == 0:
		return nil, c.initSyncState(ctx, all)
	case len(targets) == 0:
		// No group needs a backfill, but some may still store an outdated number of groups
		// (kv.SyncState.GroupCount), if an earlier MarkInSync was interrupted. Readers derive the
		// quorum size from that number, so they could accept too small a quorum. Call MarkInSync
		// again, which writes only to the outdated groups.
		return nil, c.groups.MarkInSync(ctx, all, all.GroupCount())
	}
	if c.opt.beforeBackfill != nil {
		c.opt.beforeBackfill()
	}
	if err = c.awaitPendingWrites(ctx, all); err == nil {
		backfilled, err = c.backfill(ctx, all, targets)
	}
	if kv.IsRejected(err) {
		err = fmt.Errorf("%w; no other group can replace this record, so %s; if the record stays unreadable, add --accept-loss", err, kv.RemedyRejected)
	} else if kv.IsDamage(err) {
		err = fmt.Errorf("%w; to skip the damaged record, run \"elliptics-registry scrub --accept-loss\"", err)
	}
	if err != nil {
		return nil, fmt.Errorf("groups %v %w: %w", targets, errIncomplete, err)
	}
	return backfilled, nil
}

// errIncomplete means that a backfill was interrupted. Callers put the groups before this error's
// text and the cause after it, as in "groups [2] could not be backfilled yet: CAUSE".
var errIncomplete = errors.New("could not be backfilled yet")

// awaitPendingWrites waits until Options.Timeout of the store has passed since a group was last
// seen to lose its records. By then, every write that began before the loss has finished or timed
// out.
//
// For example, a write may reach group 1 just before that group loses its disk, and reach group 2 a
// little later. The write is then acknowledged, although only group 2 has it. A backfill that
// started too early would miss it.
func (c *Checker) awaitPendingWrites(ctx context.Context, all quorum.SyncStates) error {
	for _, g := range all.OutOfSync() {
		lostAt, known := c.lostAt[g]
		if all[g].LostAt != lostAt {
			c.lossSeenAt = time.Now()
		}
		if !known || all[g].LostAt != lostAt {
			cachePut(&c.lostAt, g, all[g].LostAt)
			c.store.Options().Logger.Info("a group was added or has a new or wiped disk; it is not part of the quorum until it is backfilled", "group", g)
		}
	}
	return sleep.For(ctx, time.Until(c.lossSeenAt.Add(c.store.Options().Timeout)))
}

// backfill copies the missing records to the target groups, and marks all groups as in sync.
func (c *Checker) backfill(ctx context.Context, statesBefore quorum.SyncStates, targets []uint32) (backfilled []uint32, err error) {
	copier := c
	if len(c.groups.IDs)-len(targets) < c.groups.Need {
		// Copying needs quorum reads and Paxos votes, but too few groups are in sync to form a
		// quorum. So copy through a store that queries all groups, whether they are in sync or not.
		// Such a store finds every record that any group still has.
		opt := c.store.Options()
		opt.AllGroups = true
		opt.IgnoreSyncStates = true
		opt.Clock = c.groups.Clock
		allGroups, err := store.New(c.groups.Store, opt)
		if err != nil {
			return nil, err
		}
		defer func() { _ = allGroups.Close() }()
		copier = NewChecker(allGroups, c.opt)
	}
	// A missing node may store the only remaining copy of an acknowledged write, so make the scan
	// fail if any node is missing.
	counts, failed, err := c.countGroups(ctx, kv.RequireAllNodes, true, nil)
	if err != nil {
		return nil, err
	}
	n := largest(counts).Slices()
	first := rand.IntN(n)
	var unreadable error
	for i := range n {
		skipped, err := copier.backfillSlice(ctx, (first+i)%n, n, targets, failed)
		if err != nil {
			return nil, err
		}
		unreadable = cmp.Or(unreadable, skipped)
		now, err := c.groups.RefreshSyncStates(ctx)
		if err != nil {
			return nil, err
		}
		if now.GroupCount() > 0 && len(now.OutOfSync()) == 0 { // another process has finished the backfill
			return nil, nil
		}
		for g := range statesBefore {
			if now[g].LostAt != statesBefore[g].LostAt {
				return nil, fmt.Errorf("group %d lost records during the backfill: %w", g, kv.ErrStale)
			}
		}
	}
	if err := c.checkSources(statesBefore, failed); err != nil {
		return nil, err
	}
	if unreadable != nil && !c.opt.skipDamaged {
		return nil, unreadable // the unreadable replica may be the only copy of an acknowledged write
	}
	c.warnAboutForeignRecords(counts, targets)
	return targets, c.groups.MarkInSync(ctx, statesBefore, len(c.groups.IDs))
}

// warnAboutForeignRecords logs a warning for each backfilled group that has fewer foreign records
// than another group. Foreign records are those that other programs have stored on the same
// servers. A backfill does not copy them, because only the program that wrote them can tell whether
// a missing record was lost or deleted.
func (c *Checker) warnAboutForeignRecords(counts []Census, targets []uint32) {
	most := slices.MaxFunc(counts, func(a, b Census) int { return a.foreign - b.foreign }).foreign
	for i, g := range c.groups.IDs {
		if lacking := most - counts[i].foreign; lacking > 0 && slices.Contains(targets, g) {
			c.store.Options().Logger.Warn("records of other programs, such as docker-registry 0.9, were not copied to the new disk; "+
				"save the old images with \"elliptics-registry import-v1\" before you replace another disk", "group", g, "records", lacking)
		}
	}
}

// agreeOnGroupCount reports whether all groups that are in sync have recorded the same, current
// number of groups (kv.SyncState.GroupCount). It returns false if no group has recorded a number
// yet.
func agreeOnGroupCount(all quorum.SyncStates) bool {
	count := all.GroupCount()
	for _, state := range all {
		if state.InSync && state.GroupCount != count {
			return false
		}
	}
	return count > 0
}

// backfillSlice copies the records in one part of the key space to the target groups. If a record
// cannot be copied because a replica is unreadable, backfillSlice continues with the other records,
// and returns the first such error in the result "skipped".
func (c *Checker) backfillSlice(ctx context.Context, slice, of int, targets []uint32, partial unlistable) (skipped, err error) {
	list, err := c.list(ctx, Slices(slice, of), kv.RequireAllNodes, partial)
	if err != nil {
		return nil, err
	}
	var firstSkip sync.Once
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var chunks, others errgroup.Group
	chunks.SetLimit(parallelChunks)
	others.SetLimit(parallelRecords)
	for _, s := range list {
		all := &others
		if s.Kind() == format.RecordChunk {
			if c.allHaveChunk(s, targets) {
				continue
			}
			all = &chunks
		}
		all.Go(func() error {
			if err := c.backfillRecord(ctx, s, targets); kv.IsUnreadable(err) {
				firstSkip.Do(func() { skipped = err })
			} else if err != nil {
				fail(err)
			}
			return nil
		})
	}
	_, _ = others.Wait(), chunks.Wait()
	return skipped, context.Cause(ctx)
}

func (c *Checker) backfillRecord(ctx context.Context, s *Copies, targets []uint32) error {
	switch s.Kind() {
	case format.RecordBallot:
		if c.isSubset() {
			return nil // a vote needs a majority of all groups
		}
		err := c.revote(ctx, s)
		if kv.IsRejected(err) && c.othersAgree(s, targets) {
			return nil // no new vote is needed, because the other groups are a majority and all have the newest ballot
		}
		return err
	case format.RecordDir:
		return c.backfillLog(ctx, s, targets)
	}
	findings, err := c.Sync(ctx, s)
	if c.isSubset() {
		return err // the backfill from all groups repeats the repairs that have failed
	}
	for _, f := range findings {
		switch {
		case f.Error == "":
		case f.Remedy != kv.RemedyRejected:
			err = errors.Join(err, errors.New(f.String()))
		case slices.ContainsFunc(f.Groups, func(g uint32) bool { return slices.Contains(targets, g) }):
			err = errors.Join(err, fmt.Errorf("%w: %s", kv.ErrCorrupt, f))
		default:
			c.groups.Warn("rejected", "the backfill has used another replica", "problem", f.String())
		}
	}
	return err
}

// othersAgree reports whether the groups to backfill (targets) are a minority, and every other
// group has a replica of the record with the newest timestamp.
func (c *Checker) othersAgree(s *Copies, targets []uint32) bool {
	for i, g := range c.groups.IDs {
		if !slices.Contains(targets, g) && (s.copies[i].Flags == 0 || s.copies[i].Timestamp != s.newest()) {
			return false
		}
	}
	return 2*len(targets) < len(c.groups.IDs)
}

// allHaveChunk reports whether all the given groups have a chunk. Chunks are immutable, so
// comparing the size is enough.
func (c *Checker) allHaveChunk(s *Copies, groups []uint32) bool {
	for i, g := range c.groups.IDs {
		if slices.Contains(groups, g) && s.copies[i].Size != s.Size() {
			return false
		}
	}
	return true
}

// revote repeats the Paxos vote on a ballot (format.Ballot) among the groups that are in sync. The
// group that lost its disk may have been part of the majority that accepted the ballot's value. The
// new vote restores that majority.
func (c *Checker) revote(ctx context.Context, s *Copies) error {
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign), errors.Is(err, format.ErrDamaged):
		return nil
	case err != nil:
		return err
	}
	return c.groups.Revote(ctx, n.Key)
}

// backfillLog appends to the target groups the log entries that any other group has.
func (c *Checker) backfillLog(ctx context.Context, s *Copies, targets []uint32) error {
	n, err := c.name(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign):
		return nil
	case errors.Is(err, format.ErrDamaged):
		// Once the targets are in sync, their missing replicas would outvote the damaged ones.
		return fmt.Errorf("%s %s: %s: %w", DamagedDirectory, s.ID, RemedyFsck, err)
	case err != nil:
		return err
	}
	logs := make([][]byte, len(c.groups.IDs))
	if err := c.readLogs(ctx, n.Key, func(i int, raw []byte, _ bool) { logs[i] = raw }); err != nil {
		return err
	}
	for i, g := range c.groups.IDs {
		if !slices.Contains(targets, g) {
			continue
		}
		var lacks []byte
		for _, log := range logs {
			lacks = append(lacks, format.Lacking(s.flags(), slices.Concat(logs[i], lacks), log)...)
		}
		if len(lacks) == 0 {
			continue
		}
		err := c.groups.Store.Write(ctx, g, n.Key, kv.Write{Data: [][]byte{lacks}, Timestamp: s.newest(), Flags: s.flags(), Append: true})
		if err != nil {
			return fmt.Errorf("group %d: %s: %w", g, n.Key, err)
		}
	}
	return nil
}

// initSyncState marks the groups of a store as in sync for the first time. If only some groups
// started empty (LostAt > 0), they must have been added to an existing store. initSyncState leaves
// those groups unmarked, so that they get backfilled.
func (c *Checker) initSyncState(ctx context.Context, all quorum.SyncStates) error {
	count, older := len(all), maps.Clone(all)
	maps.DeleteFunc(older, func(_ uint32, state kv.SyncState) bool { return state.LostAt > 0 })
	if len(older) == 0 {
		older = all
	} else if len(older) < count-count/2 {
		// The older groups are a minority. Count only them, so that they can form a quorum.
		count = len(older)
	}
	return c.groups.MarkInSync(ctx, older, count)
}
