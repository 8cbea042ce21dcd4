package status

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
)

var contentLost = problem.Define("storage-content-lost", problem.Critical)

// legacyLossKey names the record in which earlier versions stored when they last found lost
// content.
const legacyLossKey = "elliptics-registry:content-lost"

// lostContentProblems reports content of which no replica has an intact copy, until it is repaired
// or fsck has run. From then on, maintenanceProblems reports any damage that remains.
func (m *Monitor) lostContentProblems(ctx context.Context) ([]problem.Problem, error) {
	noticed, err := m.lastLoss(ctx)
	if err != nil || noticed.IsZero() {
		return nil, err
	}
	runs, err := m.Metrics.readChecks(ctx)
	if slices.ContainsFunc(runs, func(r metrics.Check) bool { return r.Command == "fsck" && r.Complete && r.Ended.After(noticed) }) {
		return nil, nil
	}
	remedy := `Run "fsck --repair", push the images that it lists again, and then run "fsck" once more.`
	if m.registry.Backup != nil {
		remedy = `The registry fetches damaged layers from its bucket. If the problem remains, check "bucket status", and then repair the rest. ` + remedy
	}
	return []problem.Problem{contentLost.New("Stored content is damaged or missing in every replica.", remedy)}, err
}

// lastLoss returns when the newest unrepaired loss was found, or zero.
func (m *Monitor) lastLoss(ctx context.Context) (time.Time, error) {
	legacy, err := m.registry.Records.Load(ctx, legacyLossKey)
	if err != nil {
		return time.Time{}, err
	}
	last, _ := time.Parse(time.RFC3339Nano, string(legacy))
	damaged, err := m.registry.Records.Damaged(ctx)
	for _, d := range damaged {
		if d.Reported.After(last) {
			last = d.Reported
		}
	}
	return last, err
}

func (m *Monitor) repairNotices(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Backup == nil {
		return nil, nil
	}
	return m.registry.Backup.RepairNotices(ctx)
}
