// Package groupcheck detects the problems of Elliptics groups that both the registry and the
// storage driver report.
package groupcheck

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var (
	writesMissed    = problem.Define("storage-writes-missed", problem.Notice)
	mergePending    = problem.Define("storage-merge-pending", problem.Notice)
	replicasDamaged = problem.Define("storage-replicas-damaged", problem.Warning)
	groupsOmitted   = problem.Define("storage-groups-omitted", problem.Warning)

	// Damaged is the kind of problem for stored data that is damaged in too many replicas.
	Damaged = problem.Define("storage-damaged", problem.Warning)
)

// obstacleTimeout is how long a group may take to answer before it counts as an obstacle.
const obstacleTimeout = 5 * time.Second

// Sources returns the checks. catchesUp says whether this process copies missed writes, and heals
// damaged replicas.
func Sources(records *store.Records, catchesUp bool) []problem.Source {
	c := checks{records, catchesUp}
	return []problem.Source{
		{Name: "the list of groups", Check: c.omittedGroupProblems, Interval: time.Minute},
		{Name: "the replicas of the groups", Check: c.groupNotices, Shared: true, Interval: 5 * time.Second},
		{Name: "damaged replicas", Check: c.replicaProblems, Shared: true, Interval: 5 * time.Second},
	}
}

type checks struct {
	records   *store.Records
	catchesUp bool
}

// groupNotices reports the Elliptics groups that have missed writes, or that wait for "merge". Both
// follow from routine work on the nodes, so they are only notices.
func (c checks) groupNotices(ctx context.Context) (list []problem.Problem, _ error) {
	groups := c.records.Groups()
	placer, hasNodes := groups.Store.(kv.Placer)
	marks, err := groups.GapMarks(ctx)
	var wait, remedy string
	if len(marks) > 0 {
		wait, remedy = c.adviseOnCatchingUp(ctx)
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
func (c checks) adviseOnCatchingUp(ctx context.Context) (wait, remedy string) {
	if !c.catchesUp {
		return " This registry does not catch up, because it is read-only or catchuprate is off.",
			`Run "scrub" while all nodes are up, and before you take a disk out of service.`
	}
	if obstacle := c.obstacle(ctx); obstacle != "" {
		return " Catching up is waiting: " + obstacle + ".",
			"Resolve the cause, and take no disk out of service until a registry has copied the writes."
	}
	return "", `Keep all nodes up until a registry has copied the writes, or run "scrub". Take no disk out of service before that.`
}

func (c checks) obstacle(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, obstacleTimeout)
	defer cancel()
	return catchup.Obstacle(ctx, c.records)
}

// replicaProblems reports damage that a registry has not healed yet.
func (c checks) replicaProblems(ctx context.Context) (list []problem.Problem, _ error) {
	groups, err := c.records.DamagedGroups(ctx)
	if len(groups) == 0 {
		return nil, err
	}
	wait, remedy := c.adviseOnHealing(ctx)
	for _, g := range groups {
		list = append(list, replicasDamaged.New(fmt.Sprintf("Group %d has damaged replicas, so some requests may fail while another group is down.%s", g, wait), remedy))
	}
	return list, err
}

// rejectionAdvice is for a record that a server rejects. Only the registry that tries to heal the
// record learns of the rejection, so the other registries name the condition.
const rejectionAdvice = " If the server has crashed, or if this problem lasts, restart that group's server."

// adviseOnHealing is like adviseOnCatchingUp, for damaged replicas.
func (c checks) adviseOnHealing(ctx context.Context) (wait, remedy string) {
	if !c.catchesUp {
		return " This registry does not heal them, because it is read-only or catchuprate is off.",
			`Check the disks of that group, and run "repair" before you restart another group.` + rejectionAdvice
	}
	if obstacle := c.obstacle(ctx); obstacle != "" {
		return " Healing is waiting: " + obstacle + ".", "Resolve the cause before you restart another group."
	}
	return "", `Keep all nodes up until a registry has healed the replicas, or run "repair", and check that group's disks.` + rejectionAdvice
}

func (c checks) omittedGroupProblems(ctx context.Context) ([]problem.Problem, error) {
	return OmittedGroups(ctx, c.records), nil
}

// OmittedGroups reports a configuration with fewer groups than the store has.
func OmittedGroups(ctx context.Context, records *store.Records) []problem.Problem {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // A group that hangs is a problem of its own.
	defer cancel()
	omitted := records.Groups().Omitted(ctx)
	if omitted == nil {
		return nil
	}
	cause := fmt.Sprintf("The store has been used with %d groups, but this registry lists only %d, so its writes get fewer copies", omitted.Recorded, omitted.Listed)
	remedy := fmt.Sprintf(`List the other groups and their nodes in storage.elliptics, restart the registry, and run "scrub". `+
		"If they were removed permanently, set storage.elliptics.removedgroups to %d instead.", omitted.Recorded-omitted.Listed)
	if omitted.ListsMinority() {
		return []problem.Problem{groupsOmitted.New(cause+", and it collects no garbage", remedy)}
	}
	return []problem.Problem{groupsOmitted.New(cause, remedy).AsNotice()}
}
