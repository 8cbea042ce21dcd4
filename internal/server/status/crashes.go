package status

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var crashLoop = problem.Define("registry-crashing", problem.Critical)

const (
	// startsFile is the file in the data directory that lists the latest starts. An orderly stop
	// removes it, so each start but the first has followed a crash.
	startsFile = "starts"
	// loopCrashes crashes within loopWindow are a crash loop. Kubernetes waits up to five minutes
	// between two starts.
	loopCrashes = 4
	loopWindow  = 25 * time.Minute
)

// recordStart adds this start to startsFile, and returns a function that records an orderly stop.
// Both ignore errors, because a failing disk is a problem of its own.
func (m *Monitor) recordStart(ownsDirectory func() bool) (recordStop func()) {
	dir := m.settings.Storage.Embedded
	if dir == "" {
		return func() {}
	}
	file := filepath.Join(dir, startsFile)
	var starts []time.Time
	content, _ := os.ReadFile(file)
	_ = json.Unmarshal(content, &starts)
	starts = append(starts[max(len(starts)-loopCrashes, 0):], time.Now())
	if len(starts) > loopCrashes {
		m.crashingSince.Store(&starts[1])
	}
	content, _ = json.Marshal(starts)
	_ = os.WriteFile(file, content, 0o600)
	return func() {
		if ownsDirectory() {
			_ = os.Remove(file)
		}
	}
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
