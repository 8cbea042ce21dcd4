package clockguard

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	changesRefused = problem.Define("clock-refuses-changes", problem.Critical)
	clockBehind    = problem.Define("clock-behind", problem.Warning)
	futureRecords  = problem.Define("clock-future-records", problem.Warning)
	cleanupPaused  = problem.Define("clock-cleanup-paused", problem.Notice)
)

const (
	checkClock = "Check this machine's clock first, and correct it if it is wrong."
	repair     = ` If all clocks are correct, run "fsck --rewrite-future". Outside a cluster, stop all registries before that.`
)

// Problems reports the Guard's waits, and the records from the future that this process has read.
func (g *Guard) Problems(ctx context.Context) (list []problem.Problem, _ error) {
	s := g.State(ctx)
	if why := s.WhyRefused(); why != "" {
		return []problem.Problem{changesRefused.New(why, checkClock+repair)}, nil
	}
	if s.futureUse != 0 {
		p := clockBehind.New("Before this start, "+s.contradiction()+". If the clock is behind, retention will delete new pushes too early.",
			checkClock+" If it is correct, a restart ends this warning.")
		list = append(list, p.Dismissible(fmt.Sprint(s.futureUse)))
	}
	if s.timers.cleanupIn > 0 {
		cause := "The registry was stopped for over an hour, or its clock is ahead. Retention, garbage collection, and the cache's expiry resume in "
		list = append(list, cleanupPaused.New(cause+s.timers.cleanupIn.Round(time.Minute).String(), checkClock))
	}
	future, err := g.records.FutureRecords(ctx)
	for _, key := range evidenceKeys {
		delete(future, key)
	}
	if len(future) > 0 {
		last := slices.MaxFunc(slices.Collect(maps.Values(future)), time.Time.Compare)
		cause := fmt.Sprintf("Records are dated in the future, up to %s, and cannot be changed until then: %s",
			last.Format(time.RFC3339), problem.Examples(slices.Sorted(maps.Keys(future))))
		list = append(list, futureRecords.New(cause, checkClock+repair))
	}
	return list, err
}
