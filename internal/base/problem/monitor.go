package problem

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// Source detects the problems of one feature.
type Source struct {
	// Name is the subject of the check, such as "the backup".
	Name string
	// Check returns the current problems, or an error if it cannot tell. It is never called
	// concurrently, and must return when its context ends.
	Check func(context.Context) ([]Problem, error)
	// Interval is how long Monitor.Recent reuses a result of Check. A Check that does no I/O is
	// cheap, and can leave Interval at 0.
	Interval time.Duration
	// Shared is true if the problems concern the whole registry rather than one machine. In a
	// cluster, only one member needs to run a shared check. Any other check runs on every member.
	Shared bool
}

// checkTimeout is the timeout for one call of Source.Check. The call runs in the background, and
// continues even if the Monitor's caller stops waiting for it.
const checkTimeout = 5 * time.Minute

// Incomplete is the kind of problem that a Monitor reports if the check of a Source has failed or
// has not finished. It warns that the list may omit other problems.
var Incomplete = Define("status-incomplete", Warning)

// Monitor runs sources on demand, and caches their results. It does no work between calls, and is
// safe for concurrent use.
type Monitor struct {
	ctx  context.Context // ends when the Monitor is closed
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu     sync.Mutex // guards the results in checks
	checks []*check
}

// check is a source with its last result.
type check struct {
	Source
	problems []Problem // the result of the last successful run
	err      error
	ended    time.Time     // when the last run ended; zero if no run has ended yet
	running  chan struct{} // closed when the current run ends; nil if there is none
}

func (c *check) isRecent() bool { return time.Since(c.ended) < c.Interval }

// NewMonitor returns a Monitor of the sources. The caller must call Close.
func NewMonitor(sources ...Source) *Monitor {
	m := new(Monitor)
	m.ctx, m.stop = context.WithCancel(context.Background())
	for _, s := range sources {
		m.checks = append(m.checks, &check{Source: s})
	}
	return m
}

// Close ends the running checks.
func (m *Monitor) Close() {
	m.mu.Lock()
	m.stop()
	m.mu.Unlock()
	m.wg.Wait()
}

// Check runs all sources concurrently, waits for them until ctx ends, and returns their problems.
// It adds an Incomplete problem for each source that fails.
//
// If a source is still running when ctx ends, Check uses its previous result. It also adds an
// Incomplete problem if that result is missing, or is older than the source's Interval.
func (m *Monitor) Check(ctx context.Context) []Problem {
	m.refresh(ctx, func(*check) bool { return true })
	return m.results(ctx.Err() != nil)
}

// Recent returns the problems like Check, but is cheap enough for web pages and metrics. It reuses
// a source's last result until that result is older than Source.Interval. If ctx ends while a
// source is still running, Recent uses that source's previous result.
func (m *Monitor) Recent(ctx context.Context) []Problem {
	m.refresh(ctx, func(c *check) bool { return !c.isRecent() || c.err != nil && time.Since(c.ended) > retryInterval })
	return m.results(false)
}

// retryInterval is the longest time that Recent waits before it runs a failed check again.
const retryInterval = 15 * time.Second

// refresh runs the selected checks, and waits until they have finished or ctx has ended. If a check
// is already running for another caller, refresh waits for that run instead of starting a new one.
func (m *Monitor) refresh(ctx context.Context, selected func(*check) bool) {
	var runs []chan struct{}
	m.mu.Lock()
	for _, c := range m.checks {
		if m.ctx.Err() != nil || !selected(c) {
			continue
		}
		if c.running == nil {
			c.running = make(chan struct{})
			m.wg.Go(func() { m.run(c) })
		}
		runs = append(runs, c.running)
	}
	m.mu.Unlock()
	for _, done := range runs {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

func (m *Monitor) run(c *check) {
	ctx, cancel := context.WithTimeout(m.ctx, checkTimeout)
	defer cancel()
	problems, err := c.Check(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		c.problems = problems
	}
	c.err = err
	c.ended = time.Now()
	close(c.running)
	c.running = nil
}

func (m *Monitor) results(reportUnfinished bool) (problems []Problem) {
	const remedy = "Check the status again in a minute. If the problem remains, read the log."
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.checks {
		problems = append(problems, c.problems...)
		switch {
		case c.err != nil:
			problems = append(problems, Incomplete.New(fmt.Sprintf("The check of %s failed: %v", c.Name, c.err), remedy))
		case reportUnfinished && c.running != nil && !c.isRecent():
			problems = append(problems, Incomplete.New(fmt.Sprintf("The check of %s has not finished yet.", c.Name), remedy))
		}
	}
	return problems
}
