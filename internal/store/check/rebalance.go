package check

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// rebalanceInterval is how often StartRebalancing checks the cached state of each group. The
	// pause doubles after each failure, up to maxRebalancePause, because attempts scan the group.
	rebalanceInterval = 5 * time.Second
	maxRebalancePause = time.Hour
	// maxStrays limits how many misplaced records are held in memory.
	maxStrays = 20_000
)

var errEnoughStrays = errors.New("the batch of misplaced records is full")

// StartRebalancing moves the records that were written while a node was restarting to that node.
// Until then, each read goes to all nodes of the group, and fetches whole lists. Nodes that join or
// leave are left to the operator, because much more data moves then. Several processes may
// rebalance concurrently. The returned function stops the work.
func StartRebalancing(s *store.Records) (stop func()) {
	p, ok := s.Groups().Store.(kv.Placer)
	if !ok {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	for _, group := range p.Groups() {
		loops.Go(func() {
			for pause := rebalanceInterval; sleep.For(ctx, pause) == nil; {
				if err := rebalance(ctx, p, group); err != nil && ctx.Err() == nil {
					s.Options().Logger.Warn(`cannot rebalance a group after the restart of a node; if this repeats, run "merge"`, "group", group, "error", err)
					pause = min(2*pause, maxRebalancePause)
				} else {
					pause = rebalanceInterval
				}
			}
		})
	}
	return func() { cancel(); loops.Wait() }
}

// rebalance moves one batch of misplaced records if a scan of the group is due. After the last
// batch, it marks the group as balanced.
//
// In a rolling restart, the next node can stop at any moment. So rebalance leaves the emptied
// records to "merge": Sweep would delete a write that has just been diverted to one of them.
func rebalance(ctx context.Context, p kv.Placer, group uint32) error {
	if !p.ScanIsDue(ctx, group) {
		return nil
	}
	scan, err := p.BeginScan(ctx, group)
	if err != nil {
		return err
	}
	if !p.ScanIsDue(ctx, group) { // Another process may have done the work.
		return nil
	}
	var strays []kv.Stray
	err = p.Strays(ctx, group, Slices(0, 1), nil, func(stray kv.Stray) error {
		isOurs, err := store.Ours(ctx, p, stray)
		if isOurs {
			strays = append(strays, stray)
		}
		if len(strays) == maxStrays {
			return errEnoughStrays
		}
		return err
	})
	if err != nil && !errors.Is(err, errEnoughStrays) {
		return err
	}
	if len(strays) > 0 {
		if err := p.MarkUnbalanced(ctx, group); err != nil {
			return err
		}
	}
	for _, stray := range strays {
		if !p.ScanIsDue(ctx, group) { // The ring has changed, or another process has finished.
			return nil
		}
		if _, err := p.Move(ctx, stray); err != nil {
			return err
		}
	}
	if len(strays) == maxStrays {
		return nil
	}
	return p.EndScan(ctx, scan)
}
