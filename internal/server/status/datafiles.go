package status

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
)

var (
	recordsLost     = problem.Define("storage-records-lost", problem.Critical)
	accessSuspended = problem.Define("storage-access-suspended", problem.Critical)
	awaitsRepair    = problem.Define("gc-awaits-repair", problem.Warning)
)

func (m *Monitor) pendingLossProblems(ctx context.Context) ([]problem.Problem, error) {
	loss, err := m.registry.Records.PendingLoss(ctx)
	if err != nil {
		return nil, err
	}
	if loss.IsZero() {
		return nil, nil
	}
	return []problem.Problem{awaitsRepair.New(
		"Garbage collection and retention delete no images or layers, and followers copy nothing, because lost records may be missing from any list.",
		`If a follower has signatures that this registry has lost, import them. Then run "repair".`)}, nil
}

func (m *Monitor) suspensionProblems(ctx context.Context) ([]problem.Problem, error) {
	since, err := m.registry.Records.Suspension(ctx)
	if err != nil {
		return nil, err
	}
	if since.IsZero() {
		return nil, nil
	}
	return []problem.Problem{accessSuspended.New(
		"Mirrored pulls, accounts, teams, and approved exceptions are suspended, because the lost records may include blocks and revocations. A revoked token may work again.",
		`Run "repair", and review the tokens. Repeat any lost revocation, block, removal, or password change, and then run "repair --accept-loss".`)}, nil
}

// lostRecordProblems reports data files that were incomplete at a start, until a complete check has
// taken stock of the damage. That check then reports what is left.
func (m *Monitor) lostRecordProblems(ctx context.Context) ([]problem.Problem, error) {
	noticed := m.storage.LastLoss()
	if noticed.IsZero() {
		return nil, nil
	}
	command := "fsck"
	remedy := `Stop the registry, and restore a backup into an empty directory. Or run "repair", and follow its advice.`
	if m.storage.Cluster != nil || len(m.storage.Parameters.Groups) > 1 {
		command = "scrub"
		remedy = `Run "repair" on this machine to copy the records from the other replicas.`
	}
	runs, err := m.Metrics.readChecks(ctx)
	if slices.ContainsFunc(runs, func(r metrics.Check) bool { return r.Command == command && r.Complete && r.Ended.After(noticed) }) {
		return nil, nil
	}
	const cause = "Data files have lost acknowledged records, as when a backup is unpacked over the data directory."
	return []problem.Problem{recordsLost.New(cause, remedy)}, err
}

// withoutUnsafeAdvice drops the advice to remove another copy of the images, unless the store is
// known to be undamaged. A repair can discard lost records, so their loss counts permanently.
func (m *Monitor) withoutUnsafeAdvice(problems []problem.Problem) []problem.Problem {
	signs := []problem.Kind{contentLost, groupcheck.Damaged, damageLeft, filesMissing, directoryMissing, storageReadOnly, storageTakenOver, Unavailable, problem.Incomplete}
	mayBeDamaged := slices.ContainsFunc(problems, func(p problem.Problem) bool {
		return slices.ContainsFunc(signs, func(k problem.Kind) bool { return k.Code == p.Code })
	})
	if !mayBeDamaged && m.storage.LastLoss().IsZero() {
		return problems
	}
	return slices.DeleteFunc(problems, func(p problem.Problem) bool { return p.NeedsIntactStore })
}
