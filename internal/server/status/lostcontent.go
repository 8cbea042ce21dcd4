package status

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

var (
	contentLost  = problem.Define("storage-content-lost", problem.Critical)
	filesDamaged = problem.Define("storage-files-damaged", problem.Notice)
)

// legacyLossKey names the record in which earlier versions stored when they last found lost
// content.
const legacyLossKey = "elliptics-registry:content-lost"

// maxNamedImages limits the work of naming the affected images.
const maxNamedImages = 20

// damageProblems reports the store's findings.
func (m *Monitor) damageProblems(ctx context.Context) (list []problem.Problem, _ error) {
	findings, err := m.registry.Records.Findings(ctx)
	if err != nil {
		return nil, err
	}
	var images, others []string
	for _, d := range findings {
		if d.Kind == store.DamagedRecord && len(images) >= maxNamedImages {
			continue
		}
		affected := m.registry.Images.DescribeDamage(ctx, d)
		images = append(images, affected...)
		if affected == nil {
			others = append(others, describeDamage(d))
		}
	}
	hasLegacyLoss, err := m.hasLegacyLoss(ctx)
	if hasLegacyLoss {
		images = append(images, "images that an earlier version has not named")
	}
	if len(images) > 0 {
		remedy := `Run "repair", and push the images that it lists again.`
		if m.registry.Backup != nil {
			remedy = `The registry fetches damaged layers from its bucket. If the problem remains, check "bucket status", and then repair the rest. ` + remedy
		}
		list = append(list, contentLost.New("Stored content is damaged or missing in every replica. This affects at least "+distinctExamples(images), remedy))
	}
	if len(others) > 0 {
		list = append(list, groupcheck.Damaged.New("Stored data is damaged: "+distinctExamples(others), m.damageRemedy(ctx, findings)))
	}
	return list, err
}

// damageRemedy says what consent to the loss would cost, and what can undo that.
func (m *Monitor) damageRemedy(ctx context.Context, findings []store.Damage) string {
	remedy := `Check the disk, and run "repair". If damage is left, "repair --accept-loss" gives up what cannot be read.`
	grants, _ := integrity.UnsafeGrants(ctx, m.registry.Records) // The repair names them too.
	if len(grants) > 0 {
		remedy += " Revocations may be lost, so it also discards " + problem.Examples(grants) + "."
	}
	for _, d := range findings {
		if wayBack := integrity.WayBack(d.Name); wayBack != "" {
			return remedy + " The command " + wayBack + "."
		}
	}
	return remedy
}

func distinctExamples(items []string) string {
	slices.Sort(items)
	return problem.Examples(slices.Compact(items))
}

func describeDamage(d store.Damage) string {
	switch d.Kind {
	case store.DamagedRecord:
		return fmt.Sprintf("the record %q", d.Name)
	case store.DamagedList:
		return fmt.Sprintf("the list %q, so %s", d.Name, schema.Of(d.Name).Effect)
	case store.DamageOverflow:
		return "more items than the registry can list"
	}
	return fmt.Sprintf("the value with the ID %.12s", d.Name)
}

// hasLegacyLoss reports whether no complete fsck has followed the time in legacyLossKey.
func (m *Monitor) hasLegacyLoss(ctx context.Context) (bool, error) {
	legacy, err := m.registry.Records.Load(ctx, legacyLossKey)
	if err != nil {
		return false, err
	}
	if legacy == nil {
		return false, nil
	}
	noticed, _ := time.Parse(time.RFC3339Nano, string(legacy))
	runs, err := m.Metrics.readChecks(ctx)
	return !slices.ContainsFunc(runs, func(r metrics.Check) bool { return r.Command == "fsck" && r.Complete && r.Ended.After(noticed) }), err
}

// damagedFileNotices is a notice, because a bad sector among deleted data only costs space.
func (m *Monitor) damagedFileNotices(context.Context) ([]problem.Problem, error) {
	files := m.storage.DamagedFiles()
	if len(files) == 0 {
		return nil, nil
	}
	return []problem.Problem{filesDamaged.New(
		"These files are damaged and cannot be rewritten, so any deleted data in them stays on the disk: "+problem.Examples(files),
		`Run "repair". If the notice remains, restore a backup or an export on another disk.`)}, nil
}

func (m *Monitor) repairNotices(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Backup == nil {
		return nil, nil
	}
	return m.registry.Backup.RepairNotices(ctx)
}
