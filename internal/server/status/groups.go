package status

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var (
	writesMissed    = problem.Define("storage-writes-missed", problem.Notice)
	mergePending    = problem.Define("storage-merge-pending", problem.Notice)
	replicasDamaged = problem.Define("storage-replicas-damaged", problem.Warning)
)

// obstacleTimeout is how long a group may take to answer before it counts as an obstacle.
const obstacleTimeout = 5 * time.Second

// groupNotices reports the Elliptics groups that have missed writes, or that wait for "merge". Both
// follow from routine work on the nodes, so they are only notices.
func (m *Monitor) groupNotices(ctx context.Context) (list []problem.Problem, _ error) {
	groups := m.registry.Records.Groups()
	placer, hasNodes := groups.Store.(kv.Placer)
	marks, err := groups.GapMarks(ctx)
	var wait, remedy string
	if len(marks) > 0 {
		wait, remedy = m.adviseOnCatchingUp(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // A group that hangs is a problem of its own.
	defer cancel()
	for _, g := range groups.IDs {
		if _, isMarked := marks[g]; isMarked {
			list = append(list, writesMissed.New(fmt.Sprintf("Group %d has missed writes, which therefore have fewer replicas.%s", g, wait), remedy))
		}
		if hasNodes && placer.AwaitsMerge(ctx, g) {
			list = append(list, mergePending.New(fmt.Sprintf("A node has joined or left group %d, so garbage collection and repairs are paused.", g),
				`Run "merge", which moves the records to the nodes that own them now.`))
		}
	}
	return list, err
}

// adviseOnCatchingUp returns a sentence with the reason for any wait, and the remedy.
func (m *Monitor) adviseOnCatchingUp(ctx context.Context) (wait, remedy string) {
	if !m.catchesUp() {
		return " This registry does not catch up, because it is read-only or catchuprate is off.",
			`Run "scrub" while all nodes are up, and before you take a disk out of service.`
	}
	if obstacle := m.obstacle(ctx); obstacle != "" {
		return " Catching up is waiting: " + obstacle + ".",
			"Resolve the cause, and take no disk out of service until a registry has copied the writes."
	}
	return "", `Keep all nodes up until a registry has copied the writes, or run "scrub". Take no disk out of service before that.`
}

func (m *Monitor) catchesUp() bool {
	return m.storage.Parameters.CatchUpLimit() > 0 && !options.ReadOnly(m.settings.Config)
}

func (m *Monitor) obstacle(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, obstacleTimeout)
	defer cancel()
	return catchup.Obstacle(ctx, m.registry.Records)
}

// replicaProblems reports damage that a registry has not healed yet.
func (m *Monitor) replicaProblems(ctx context.Context) (list []problem.Problem, _ error) {
	groups, err := m.registry.Records.DamagedGroups(ctx)
	if len(groups) == 0 {
		return nil, err
	}
	wait, remedy := m.adviseOnHealing(ctx)
	for _, g := range groups {
		list = append(list, replicasDamaged.New(fmt.Sprintf("Group %d has damaged replicas, so some requests may fail while another group is down.%s", g, wait), remedy))
	}
	return list, err
}

// rejectionAdvice is for a record that a server rejects. Only the registry that tries to heal the
// record learns of the rejection, so the other registries name the condition.
const rejectionAdvice = " If the server has crashed, or if this problem lasts, restart that group's server."

// adviseOnHealing is like adviseOnCatchingUp, for damaged replicas.
func (m *Monitor) adviseOnHealing(ctx context.Context) (wait, remedy string) {
	if !m.catchesUp() {
		return " This registry does not heal them, because it is read-only or catchuprate is off.",
			`Check the disks of that group, and run "repair" before you restart another group.` + rejectionAdvice
	}
	if obstacle := m.obstacle(ctx); obstacle != "" {
		return " Healing is waiting: " + obstacle + ".", "Resolve the cause before you restart another group."
	}
	return "", `Keep all nodes up until a registry has healed the replicas, or run "repair", and check that group's disks.` + rejectionAdvice
}
