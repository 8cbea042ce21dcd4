package fsck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// lostNodes maps a group to the addresses of its missing or wiped nodes.
type lostNodes map[uint32][]string

func (l lostNodes) addresses() []string {
	return distinct.Sorted(slices.Collect(maps.Values(l))...)
}

// declareLost implements Options.Gone, and returns the groups to merge afterwards. It checks all
// groups before it changes one, because the change cannot be undone.
func (m *merger) declareLost(ctx context.Context, p kv.Placer) (toMerge []uint32, err error) {
	lost := make(lostNodes)
	for _, g := range p.Groups() {
		if lost[g], err = p.LostNodes(ctx, g); err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
	}
	if len(m.opt.GoneNodes) > 0 {
		lost, err = lost.only(m.opt.GoneNodes)
	} else {
		err = m.checkMajority(ctx, p, lost)
	}
	if m.opt.DryRun {
		m.out.Gone = lost.addresses()
	}
	if err != nil {
		return nil, err
	}
	if m.opt.DryRun {
		return nil, nil
	}
	marked := make(lostNodes)
	toMerge = slices.Sorted(maps.Keys(lost))
	for _, g := range toMerge {
		if len(lost[g]) == 0 {
			continue
		}
		if marked[g], err = p.MarkLost(ctx, g, lost[g]...); err != nil {
			return nil, fmt.Errorf("group %d: %w", g, err)
		}
		m.out.Gone = marked.addresses()
	}
	if len(m.opt.Leaving) > 0 {
		return p.Groups(), nil
	}
	return toMerge, nil
}

// only returns the groups of the named nodes. Recording a loss voids a group's whole topology, so
// the names must cover all lost nodes of each such group.
func (l lostNodes) only(names []string) (lostNodes, error) {
	all := l.addresses()
	for _, name := range names {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("--node %s: %w that is missing or wiped; such nodes: %s", name, ErrUnknownNode, cmp.Or(strings.Join(all, " "), "none"))
		}
	}
	selected := make(lostNodes)
	for g, nodes := range l {
		unnamed := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return slices.Contains(names, node) })
		if len(unnamed) == len(nodes) {
			continue
		}
		if len(unnamed) > 0 {
			return nil, fmt.Errorf("nothing was changed, because group %d also lacks %s; start each such node with its disk, or name it with --node", g, strings.Join(unnamed, " "))
		}
		selected[g] = nodes
	}
	return selected, nil
}

// checkMajority fails if a node is unreachable, and so may only be rebooting, while too few groups
// would stay in sync to serve reads.
func (m *merger) checkMajority(ctx context.Context, p kv.Placer, lost lostNodes) error {
	groups := p.Groups()
	states, _ := m.records.Groups().Reachable(ctx)
	// After dnet_recovery, a group can miss a node that is running in another group.
	var connected []string
	for _, g := range groups {
		connected = append(connected, p.Nodes(g)...)
	}
	unreachable := make(lostNodes)
	var affected []uint32
	for _, g := range groups {
		unreachable[g] = slices.DeleteFunc(slices.Clone(lost[g]), func(node string) bool { return slices.Contains(connected, node) })
		if len(p.Nodes(g)) == 0 {
			unreachable[g] = m.result.Unreachable // Only a connected node could name the group's nodes.
		}
		if _, answers := states[g]; !answers || len(lost[g]) > 0 || slices.Contains(states.OutOfSync(), g) {
			affected = append(affected, g)
		}
	}
	if len(groups) == 1 || len(unreachable.addresses()) == 0 || 2*len(affected) <= len(groups) {
		return nil
	}
	return fmt.Errorf("nothing was changed, because losing groups %v would stop the registry (unreachable: %s); start the nodes that still have their disks, or name the lost nodes with --node",
		affected, strings.Join(unreachable.addresses(), " "))
}
