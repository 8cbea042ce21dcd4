package fsck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// MergeReport is the result of Merge. Its numbers cover the records of this registry, or the
// records of all namespaces if Options.AllNamespaces is set.
type MergeReport struct {
	Report
	Moved     int64    `json:"moved"`
	Bytes     int64    `json:"moved_bytes"`
	Misplaced int64    `json:"misplaced"`         // records found on a node that does not own their key
	Others    int64    `json:"of_others"`         // misplaced records that were not moved, because they belong to other namespaces
	Removed   int      `json:"emptied_removed"`   // empty records that earlier moves left on the old nodes, and that this run removed
	Gone      []string `json:"gone,omitempty"`    // nodes that now count as permanently removed, or in a dry run would
	Leaving   []string `json:"leaving,omitempty"` // nodes of Options.Leaving that are now empty, and can be stopped
}

// Merge rebalances each group after nodes have joined or left, by moving records to the nodes that
// own their keys. It may run while registries are serving clients. If a run is interrupted, the
// next run completes the work.
func Merge(ctx context.Context, s *backend.Storage, opt Options) (*MergeReport, error) {
	opt.Offline, opt.State = true, ""
	r, err := newRun(ctx, s, "merge", opt)
	if err != nil {
		return nil, err
	}
	m := &merger{run: r}
	err = m.mergeAll(ctx)
	if errors.Is(err, context.Canceled) {
		err = fmt.Errorf("%w; run the same command again to continue", errInterrupted)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Ended = opt.now().UTC()
	r.result.Complete = err == nil
	r.result.Read = r.read
	m.out.Report = r.result
	m.out.Moved = m.moved.Load()
	m.out.Bytes = m.bytes.Load()
	m.out.Misplaced = m.misplaced.Load()
	m.out.Others = m.others.Load()
	return &m.out, err
}

func (o *Options) now() time.Time {
	if o.Now == nil {
		return time.Now()
	}
	return o.Now()
}

// ErrUnknownNode means that a node in Options.Leaving or Options.GoneNodes was not found.
var ErrUnknownNode = errors.New("no group has a node with this address")

// merger holds the state of a running Merge.
type merger struct {
	*run
	out                             MergeReport
	moved, bytes, misplaced, others atomic.Int64
}

func (m *merger) mergeAll(ctx context.Context) error {
	p := m.checker.Placer()
	if p == nil {
		if len(m.opt.Leaving) > 0 {
			return fmt.Errorf("--leave %s: %w", m.opt.Leaving[0], ErrUnknownNode)
		}
		_, err := lostNodes{}.only(m.opt.GoneNodes)
		return err
	}
	known := make(map[string]bool)
	for _, g := range p.Groups() {
		for _, remote := range p.Nodes(g) {
			known[remote] = true
		}
	}
	for _, remote := range m.opt.Leaving {
		if !known[remote] {
			return fmt.Errorf("--leave %s: %w; \"elliptics-registry elliptics routes\" lists the nodes", remote, ErrUnknownNode)
		}
	}
	groups := p.Groups()
	if m.opt.Gone {
		var err error
		if groups, err = m.declareLost(ctx, p); err != nil {
			return err
		}
	}
	if err := m.markLeaving(ctx, p); err != nil {
		return err
	}
	for _, g := range groups {
		if err := m.mergeGroup(ctx, p, g); err != nil && !m.maySkip(ctx, g, err) {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	for _, remote := range m.opt.Leaving {
		if err := m.releaseNode(ctx, p, remote); err != nil {
			return fmt.Errorf("%s: %w", remote, err)
		}
	}
	return nil
}

// maySkip reports whether the run can continue although the merge of group g has failed with err.
// That is so only for a group that the checker skips too, because it cannot list its records.
func (m *merger) maySkip(ctx context.Context, g uint32, err error) bool {
	if !kv.IsUnreadable(err) {
		return false
	}
	_, err = m.checker.Count(ctx, nil)
	return err == nil && slices.ContainsFunc(m.checker.Unlistable(), func(f check.Finding) bool { return f.Groups[0] == g })
}

// releaseNode checks whether a leaving node can be stopped, after its records have been moved away.
// If the node is now empty, releaseNode notes that in the report. Otherwise it adds a finding for
// each group in which the node is still needed.
func (m *merger) releaseNode(ctx context.Context, p kv.Placer, remote string) error {
	var holdings []kv.Holding
	for pass := 1; ; pass++ {
		m.phase("checking for remaining records on "+remote, "", 0, 0)
		var err error
		if holdings, err = p.Holdings(ctx, remote); err != nil {
			return err
		}
		late := slices.DeleteFunc(slices.Clone(holdings), func(h kv.Holding) bool { return !h.Listed || h.Owner })
		if len(late) == 0 || pass == maxPasses || !m.opt.AllNamespaces && m.others.Load() > 0 {
			break
		}
		// Requests that were in flight during the move have written more records to the leaving
		// node. Move those records too.
		for _, h := range late {
			if err := m.mergeGroup(ctx, p, h.Group); err != nil {
				return fmt.Errorf("group %d: %w", h.Group, err)
			}
		}
	}
	for _, g := range p.Groups() {
		if err := p.FinishLeave(ctx, g, remote, len(holdings) == 0); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	for _, h := range holdings {
		f := check.Finding{Problem: "node that must keep running", Path: remote, Groups: []uint32{h.Group}}
		switch {
		case !h.Listed:
			f.Detail = "it serves this group, which the configuration does not list"
			f.Remedy = "run merge --leave " + remote + " with the configuration of a registry that uses the group"
		case h.Owner:
			f.Detail, f.Remedy = "it owns keys again", "run the same command again"
		case !m.opt.AllNamespaces && m.others.Load() > 0:
			f.Detail = fmt.Sprintf("it holds %d records of other namespaces", h.Records)
			f.Remedy = "run merge --leave " + remote + " --all-namespaces"
		default:
			f.Detail, f.Remedy = fmt.Sprintf("%d records were written to it meanwhile", h.Records), "run the same command again"
		}
		m.report(f)
	}
	if len(holdings) == 0 {
		m.out.Leaving = append(m.out.Leaving, remote)
	}
	return nil
}

// markLeaving takes the nodes in Options.Leaving off the rings of their groups.
func (m *merger) markLeaving(ctx context.Context, p kv.Placer) error {
	if m.opt.DryRun {
		return nil
	}
	for _, g := range p.Groups() {
		if err := p.Leave(ctx, g, m.opt.Leaving...); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}

// maxPasses limits how many times a group is scanned for misplaced records, which are records on a
// node that does not own their key. One scan may not be enough. A registry with an outdated routing
// table can write to the wrong node during the scan, and a record cannot be moved while clients
// keep writing it.
const maxPasses = 3

func (m *merger) mergeGroup(ctx context.Context, p kv.Placer, g uint32) error {
	if m.opt.DryRun {
		if len(p.Nodes(g)) == 0 {
			return fmt.Errorf("no node of the group is connected: %w", kv.ErrDegraded)
		}
		_, err := m.moveMisplaced(ctx, p, g, true)
		return err
	}
	if !p.HasSeveralNodes(g) && p.CheckBalanced(ctx, g) == nil {
		return nil // With fewer than two nodes, no record can be on the wrong one.
	}
	for n := range maxPasses {
		last := n == maxPasses-1
		scan, err := m.waitForRoutes(ctx, p, g)
		if err != nil {
			return err
		}
		left, err := m.moveMisplaced(ctx, p, g, last)
		if err != nil {
			return err
		}
		if left != nil && last {
			return left
		}
		if left != nil {
			continue
		}
		err = p.EndScan(ctx, scan)
		if errors.Is(err, kv.ErrDegraded) {
			continue
		}
		if err != nil {
			return err
		}
		n, err := p.Sweep(ctx, g)
		m.out.Removed += n
		return err
	}
	return fmt.Errorf("nodes keep joining and leaving; run this again later: %w", kv.ErrDegraded)
}

// routesTimeout limits the wait until every registry has the current routing table.
const (
	routesTimeout = 10 * time.Minute
	pollInterval  = 100 * time.Millisecond
)

// waitForRoutes waits until the routing table of group g, which assigns keys to nodes, has been
// unchanged for long enough that every registry has learned it. It then begins a scan of the group.
func (m *merger) waitForRoutes(ctx context.Context, p kv.Placer, g uint32) (kv.Scan, error) {
	ctx, cancel := context.WithTimeout(ctx, routesTimeout)
	defer cancel()
	for {
		scan, err := p.BeginScan(ctx, g)
		if !errors.Is(err, kv.ErrRingPropagating) {
			return scan, err
		}
		m.phase(fmt.Sprintf("group %d: waiting for all registries to learn the routes", g), "", 0, 0)
		if sleep.For(ctx, pollInterval) != nil {
			return scan, err
		}
	}
}

// maxMisplaced limits how many misplaced records are collected in memory at once. When a search
// reaches the limit, the collected records are moved, and another search finds the rest.
const maxMisplaced = 20_000

var errBatchFull = errors.New("batch is full")

// moveMisplaced moves each misplaced record of group g to the node that owns its key. If some
// records cannot be moved, it continues with the others, and returns the failure in left. If this
// is the caller's last attempt, it also reports each such record as a finding.
func (m *merger) moveMisplaced(ctx context.Context, p kv.Placer, g uint32, last bool) (left, err error) {
	failed := make(map[string]bool)
	for {
		// The list holds the next batch of records to move. In a dry run it stays empty, so a
		// single search counts all misplaced records.
		var list []kv.Stray
		found := 0
		var mu sync.Mutex
		name := fmt.Sprintf("group %d: searching", g)
		m.phase(name, "records", 0, 0)
		err := p.Strays(ctx, g, check.Slices(0, 1), func(done, total uint64) { m.phase(name, "records", int64(done), int64(total)) }, func(s kv.Stray) error {
			switch {
			case failed[misplacedKey(s)]:
				return nil
			case len(list) >= maxMisplaced:
				return errBatchFull
			}
			ours, err := m.shouldMove(ctx, s)
			if err != nil {
				return err
			}
			if !ours {
				return nil
			}
			found++
			if !m.opt.DryRun {
				list = append(list, s)
			}
			return nil
		})
		more := errors.Is(err, errBatchFull)
		if err != nil && !more {
			return left, err
		}
		m.misplaced.Add(int64(found))
		m.countProblem(problemMisplaced, found)
		if m.opt.DryRun {
			return nil, nil
		}
		if found > 0 {
			if err := p.MarkUnbalanced(ctx, g); err != nil {
				return left, err
			}
		}
		m.phase(fmt.Sprintf("group %d: moving", g), "records", 0, int64(len(list)))
		all, actx := errgroup.WithContext(ctx)
		all.SetLimit(m.opt.Parallel)
		for _, s := range list {
			all.Go(func() error {
				err := m.move(actx, p, s)
				m.advance(1)
				if err == nil || actx.Err() != nil {
					return err
				}
				mu.Lock()
				defer mu.Unlock()
				failed[misplacedKey(s)] = true
				left = fmt.Errorf("cannot move %d records, last error: %w; %w", len(failed), err, kv.ErrDegraded)
				if last {
					m.report(check.Finding{Problem: "record that cannot be moved", Key: s.ID.String(), Groups: []uint32{g}, Detail: s.Remote,
						Remedy: "fix the cause, and run merge again", Error: err.Error()})
				}
				if len(failed) > maxFindings {
					return left
				}
				return nil
			})
		}
		if err := all.Wait(); err != nil {
			return left, err
		}
		if !more {
			if !last {
				// Subtract the records that could not be moved, because the caller's next attempt
				// finds and counts them again.
				m.misplaced.Add(-int64(len(failed)))
				m.countProblem(problemMisplaced, -len(failed))
			}
			return left, ctx.Err()
		}
	}
}

func misplacedKey(s kv.Stray) string { return s.Remote + string(s.ID[:]) }

// shouldMove reports whether a misplaced record is to be moved. Only the records of this registry
// are moved, unless Options.AllNamespaces is set.
func (m *merger) shouldMove(ctx context.Context, s kv.Stray) (bool, error) {
	if m.opt.AllNamespaces {
		return true, nil
	}
	ours := false
	var err error
	if s.Kind() != format.RecordForeign {
		if err = m.throttle(ctx, 1<<10); err == nil {
			ours, err = m.checker.Ours(ctx, s)
		}
	}
	if !ours && err == nil {
		m.others.Add(1)
	}
	return ours, err
}

func (m *merger) move(ctx context.Context, p kv.Placer, s kv.Stray) error {
	if err := m.throttle(ctx, int(s.Size)); err != nil {
		return err
	}
	n, err := p.Move(ctx, s)
	m.bytes.Add(n)
	if err == nil {
		m.moved.Add(1)
		m.mu.Lock()
		m.result.Repaired++
		m.mu.Unlock()
	}
	return err
}
