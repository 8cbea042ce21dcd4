package status

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

var contentLost = problem.Define("storage-content-lost", problem.Critical)

// lossKey names the record that says when a registry last found lost content, that is, content of
// which no replica has an intact copy. The record keeps a restart from hiding the problem.
const lossKey = "elliptics-registry:content-lost"

// losses tracks the content that this process has quarantined.
type losses struct {
	mu      sync.Mutex
	count   uint64    // the number of quarantined records
	noticed time.Time // when count last grew
	isSaved bool      // whether noticed is stored under lossKey
}

// saveLosses stores the time if this process has quarantined more content. It returns when that
// last happened, or zero.
func (m *Monitor) saveLosses(ctx context.Context) time.Time {
	l := &m.losses
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := m.registry.Records.Stats().Quarantined; n > l.count {
		l.count = n
		l.noticed = time.Now()
		l.isSaved = false
	}
	if l.count > 0 && !l.isSaved {
		ctx, cancel := context.WithTimeout(ctx, ready.ProbeTimeout)
		defer cancel()
		// After an error, the next call tries again.
		l.isSaved = m.registry.Records.Save(ctx, lossKey, []byte(l.noticed.Format(time.RFC3339Nano))) == nil
	}
	return l.noticed
}

// lostContentProblems reports lost content until the next complete run of fsck. From then on,
// maintenanceProblems reports any damage that remains.
func (m *Monitor) lostContentProblems(ctx context.Context) ([]problem.Problem, error) {
	noticed := m.saveLosses(ctx)
	stored, err := m.registry.Records.Load(ctx, lossKey)
	if saved, _ := time.Parse(time.RFC3339Nano, string(stored)); saved.After(noticed) {
		noticed = saved
	}
	if noticed.IsZero() {
		return nil, err
	}
	runs, err := m.Metrics.readChecks(ctx)
	if slices.ContainsFunc(runs, func(r metrics.Check) bool { return r.Command == "fsck" && r.Complete && r.Ended.After(noticed) }) {
		return nil, nil
	}
	return []problem.Problem{contentLost.New("Stored content is damaged or missing in every replica.",
		`Run "fsck --repair", push the images that it lists again, and then run "fsck" once more.`)}, err
}
