package status

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

var crashLoop = problem.Define("registry-crashing", problem.Critical)

const (
	// loopCrashes crashes within loopWindow are a crash loop. Kubernetes waits up to five minutes
	// between two starts.
	loopCrashes = 4
	loopWindow  = 25 * time.Minute
)

// recordStart adds this start to datadir.Starts, and returns a function that records an orderly
// stop. Both ignore errors, because a failing disk is a problem of its own.
func (m *Monitor) recordStart(ownsDirectory func() bool) (recordStop func()) {
	dir := datadir.Dir{Path: m.settings.Storage.Embedded, IsOwned: ownsDirectory}
	var starts []time.Time
	content, _ := datadir.Starts.Read(dir.Path)
	_ = json.Unmarshal(content, &starts)
	starts = append(starts[max(len(starts)-loopCrashes, 0):], time.Now())
	if len(starts) > loopCrashes {
		m.crashingSince.Store(&starts[1])
	}
	content, _ = json.Marshal(starts)
	_ = dir.Write(datadir.Starts, content)
	return func() { _ = dir.Remove(datadir.Starts) }
}

func (m *Monitor) crashProblems(context.Context) ([]problem.Problem, error) {
	since := m.crashingSince.Load()
	if since == nil || time.Since(*since).Abs() > loopWindow {
		return nil, nil
	}
	return []problem.Problem{crashLoop.New(
		fmt.Sprintf("The registry has crashed or was killed %d times in the last %s.", loopCrashes, problem.Elapsed(*since)),
		"Read the end of the previous log, and check the memory limit and any liveness probe. "+
			"This ends with an orderly restart, or within 25 minutes of the last crash.")}, nil
}
