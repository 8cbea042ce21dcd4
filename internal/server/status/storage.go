package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Unavailable is the kind of problem that the status reports when the registry cannot serve pulls.
var Unavailable = problem.Define("registry-unavailable", problem.Critical)

var (
	storageUnreachable = problem.Define("storage-unreachable", problem.Warning)
	storageBackfilling = problem.Define("storage-backfilling", problem.Warning)
	storageReadOnly    = problem.Define("storage-read-only", problem.Critical)
	storageTakenOver   = problem.Define("storage-taken-over", problem.Critical)
	storageFull        = problem.Define("storage-full", problem.Critical)
	storageNearlyFull  = problem.Define("storage-nearly-full", problem.Warning)
	damageLeft         = problem.Define("maintenance-damage-left", problem.Warning)
	checkOverdue       = problem.Define("maintenance-overdue", problem.Warning)
	taskFailing        = problem.Define("task-failing", problem.Warning)
)

const (
	// maxCheckAge limits the time between two runs of fsck, and between two runs of scrub. If the
	// last run is older, the command is reported as overdue.
	maxCheckAge = 45 * 24 * time.Hour
)

// storageProblems reports the problems of the storage. It is based on the same state as /readyz,
// but adds remedies and the addresses of unreachable nodes. /readyz omits these, because it is
// public.
func (m *Monitor) storageProblems(ctx context.Context) (list []problem.Problem, _ error) {
	if err := m.storage.LostClaim(); err != nil {
		return []problem.Problem{storageTakenOver.New(fmt.Sprintf("This registry refuses changes, and may serve outdated images, because %v.", err),
			`Stop this registry and the other process. Start only one of them, run "repair", and use the directory through one path, on one machine.`)}, nil
	}
	freeSpace := `Enlarge the disk, remove unrelated files from it, or delete images and run "garbage-collect --now".`
	if len(m.loaded.Load().Policy.Retention) > 0 {
		freeSpace += " Add --include-expired to also erase the images that retention rules have deleted."
	}
	if m.storage.Node == nil {
		freeSpace = strings.TrimSuffix(freeSpace, ".") + "; " + kv.RemedyFullServer + "."
	}
	c := m.ready.Condition(ctx)
	if c.DirectoryErr != nil {
		remedy := fmt.Sprintf("Check the disk or the file server of %s.", m.settings.Storage.Embedded)
		if errors.Is(c.DirectoryErr, ready.ErrDeadMount) {
			remedy = fmt.Sprintf("Make sure that the disk of %s is mounted again, and then restart the registry.", m.settings.Storage.Embedded)
		}
		return []problem.Problem{Unavailable.New("The registry is unavailable: "+c.DirectoryErr.Error(), remedy)}, nil
	}
	// If a cluster is unavailable because it has no quorum, add no problem here, because
	// clusterProblems reports that case.
	if c.Status == ready.StatusUnavailable && (m.storage.Cluster == nil || !c.NoQuorum) {
		remedy := "Start any storage that is down, and fix any failing check of the configuration's health section."
		if c.HasWipedNode {
			remedy = "To restore service, " + kv.RemedyWiped + "."
		}
		if c.LacksLogins {
			remedy = `Restart it with the logins of the other registries. To serve the store to everyone instead, restart it with "auth: none".`
		}
		list = append(list, Unavailable.New("The registry is unavailable: "+strings.Join(c.Reasons, "; "), remedy))
	}
	var unreachable []string
	for _, n := range m.storage.Nodes() {
		if n.Connections == 0 {
			unreachable = append(unreachable, fmt.Sprintf("node %s is not connected", n.Address))
		}
	}
	reconnect := `Restart the nodes, or check the network. Afterwards, run "scrub" if the notice about missed writes remains. ` +
		`If a node has left with "merge --leave", remove it from the configuration instead, and restart the registry.`
	if len(unreachable) == 0 {
		reconnect = `Check the logs and the disks of the nodes, and run "scrub" once they answer. If a node has run with another disk, ` +
			`mount the right one; if its group still does not answer, run "merge --gone" while all nodes are up.`
		if len(c.Groups) > 1 && c.Status == ready.StatusUnavailable {
			reconnect += " Also, " + kv.RemedyRecoveryTool + "."
		}
	}
	for _, g := range c.Groups {
		switch g.State {
		case ready.GroupUnreachable, ready.GroupPartial:
			unreachable = append(unreachable, fmt.Sprintf("group %d does not answer for all of its data", g.Group))
		case ready.GroupReadOnly:
			list = append(list, storageReadOnly.New(fmt.Sprintf("Group %d is read-only, as after a disk error.", g.Group),
				`Read the log of the registry or storage node that uses the disk. If data files were removed, move them back, or run "export DIRECTORY", because a restart loses their content. `+
					`Check that the disk works, and then restart that process. With several groups, run "scrub" afterwards to copy what this one has missed.`))
		case ready.GroupFull:
			list = append(list, storageFull.New(fmt.Sprintf("The disk of group %d is full.", g.Group), freeSpace))
		case ready.GroupBackfilling:
			list = append(list, storageBackfilling.New(fmt.Sprintf("Group %d has a new or wiped disk, and is not part of the quorum until it is backfilled.", g.Group),
				cmp.Or(c.BackfillObstacle, m.backfillAdvice())))
		}
	}
	if len(unreachable) > 0 && m.storage.Cluster == nil {
		list = append(list, storageUnreachable.New(problem.Examples(unreachable), reconnect))
	}
	isFull := slices.ContainsFunc(c.Groups, func(g ready.GroupState) bool { return g.State == ready.GroupFull })
	if free, low := m.storage.LowSpace(); low && !isFull && !m.registry.Cache.Stats().ManagesDisk {
		list = append(list, storageNearlyFull.New(fmt.Sprintf("Only %s of the disk is free.", humanize.IBytes(uint64(free))), freeSpace))
	}
	return list, nil
}

// backfillAdvice returns the remedy for a backfill that has all the nodes that it needs.
func (m *Monitor) backfillAdvice() string {
	for _, t := range m.registry.Records.Tasks().Statuses() {
		if t.Name == "backfill" && t.Error != "" {
			return "Keep all nodes running. The last attempt has failed: " + t.Error
		}
	}
	return "Keep all nodes running until the backfill has finished."
}

// maintenanceProblems reports damage that the last run of fsck or scrub has not repaired. It also
// reports if either command is overdue.
func (m *Monitor) maintenanceProblems(ctx context.Context) (list []problem.Problem, err error) {
	runs, err := m.Metrics.readChecks(ctx)
	for _, run := range runs {
		if run.Left > 0 {
			list = append(list, damageLeft.New(fmt.Sprintf("Problems that the last %s has found, but not repaired: %d.", run.Command, run.Left),
				`Run "repair", follow the advice in its report, and run it again.`))
		}
		if time.Since(run.UncheckedSince) > maxCheckAge {
			list = append(list, checkOverdue.New(fmt.Sprintf("No %s has checked everything for %s.", run.Command, problem.Elapsed(run.UncheckedSince)),
				fmt.Sprintf("Run %q, and schedule it at least monthly.", run.Command)))
		}
	}
	return list, err
}

// taskProblems reports the background tasks that keep failing.
func (m *Monitor) taskProblems(context.Context) (list []problem.Problem, _ error) {
	isBucketFailing := m.registry.Backup != nil && m.registry.Backup.Status().State == bucket.StateFailing
	for _, t := range m.registry.Records.Tasks().Statuses() {
		hasOwnProblem := t.Name == "backup" || t.Name == "follow" || (t.Name == "audit trail" && isBucketFailing)
		if t.FailingFor() > m.Grace.Task && !hasOwnProblem {
			remedy := "Remove the cause of the error. The task retries on its own."
			if t.Name == "webhook" {
				remedy += " If the endpoint has rejected the last event, this ends when it accepts another one."
			}
			list = append(list, taskFailing.New(fmt.Sprintf("The background task %q is failing: %s", strings.TrimSpace(t.Name+" "+t.Target), t.Error), remedy))
		}
	}
	return list, nil
}
