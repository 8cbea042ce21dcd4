// Package task keeps the outcome of each background task of a process for the log, the metrics, and
// the status page. This makes every failure that a task reports visible to operators.
//
// Each task has its own loop, and calls Task.Report after each attempt.
package task

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
)

const (
	// logInterval is the minimum time between two warnings about one task.
	logInterval = time.Minute
	// reminderInterval is how often the warning about an unchanged error is repeated.
	reminderInterval = 10 * time.Minute
	// maxErrorLength limits the length of Status.Error, in bytes. An error message can be very long
	// if it quotes the response of another server.
	maxErrorLength = 500
)

// Runner holds the tasks of a process. It is safe for concurrent use.
type Runner struct {
	log *slog.Logger

	mu    sync.Mutex
	tasks []*Task
}

// NewRunner returns a Runner that writes failures to log. If log is nil, nothing is logged.
func NewRunner(log *slog.Logger) *Runner {
	return &Runner{log: cmp.Or(log, slog.New(slog.DiscardHandler))}
}

// Task returns the task with the given name, such as "retention", and creates it on first use.
func (r *Runner) Task(name string) *Task { return r.TaskFor(name, "") }

// TaskFor is like Task for work that runs once for each target, such as each webhook endpoint. Both
// arguments become metric labels, so they must be constants or names from the configuration.
func (r *Runner) TaskFor(name, target string) *Task {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.tasks {
		if t.status.Name == name && t.status.Target == target {
			return t
		}
	}
	t := &Task{mu: &r.mu, log: r.log.With("task", name), status: Status{Name: name, Target: target}}
	if target != "" {
		t.log = t.log.With("target", target)
	}
	r.tasks = append(r.tasks, t)
	return t
}

// Statuses returns the status of every task, sorted by name and target.
func (r *Runner) Statuses() []Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := make([]Status, len(r.tasks))
	for i, t := range r.tasks {
		list[i] = t.status
	}
	slices.SortFunc(list, func(a, b Status) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Target, b.Target)) })
	return list
}

// Status describes the attempts of a background task since the responding process started.
type Status struct {
	Name        string    `json:"name"`
	Target      string    `json:"target,omitempty"` // the endpoint or source, if the task runs once for each
	Successes   uint64    `json:"successes"`
	Failures    uint64    `json:"failures"`
	LastSuccess time.Time `json:"last_success,omitzero"`
	// Absent unless the task is failing.
	FailingSince time.Time `json:"failing_since,omitzero"`
	// The cause of the latest failure. Absent unless the task is failing.
	Error string `json:"error,omitempty"`
}

// FailingFor returns how long the task has failed without a success, or 0 if it is not failing.
func (s Status) FailingFor() time.Duration {
	if s.FailingSince.IsZero() {
		return 0
	}
	return max(time.Since(s.FailingSince), time.Millisecond)
}

// Task is one kind of background work. It is safe for concurrent use.
type Task struct {
	log *slog.Logger

	mu          *sync.Mutex // the Runner's mutex; guards the fields below
	status      Status
	warned      time.Time // the time of the last warning
	warnedError string    // the error in the last warning; "" once the task has recovered
}

// Report records the result of one attempt, where a nil error is a success. Operators see the text
// of the error, so it must contain no secret.
//
// An error is ignored if ctx has ended, because a shutdown is not a failure. Pass the context of
// the task's loop, not one with the attempt's deadline, or else a timeout would be mistaken for a
// shutdown.
func (t *Task) Report(ctx context.Context, err error) {
	switch {
	case err == nil:
		if t.recordSuccess() {
			t.log.Info("a background task works again")
		}
	case ctx.Err() == nil:
		if status, warn := t.recordFailure(err); warn {
			t.log.Warn("a background task failed", "error", status.Error, "failures", status.Failures)
		}
	}
}

// Retry records that a long attempt has begun, which may still fail like the previous one. A
// failing task keeps that state, but its error then says that it belongs to the previous attempt.
func (t *Task) Retry() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.status.Error != "" {
		t.status.Error += " (this was the previous attempt, and a new one is running)"
	}
}

// Skip records that the task's last failure no longer applies, for example because another process
// holds the task's lease. It clears the task's failing state, but does not count as a success.
func (t *Task) Skip() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status.FailingSince = time.Time{}
	t.status.Error = ""
	t.warnedError = ""
}

// recordSuccess counts a success. It reports whether the task has recovered from a failure for
// which a warning was logged.
func (t *Task) recordSuccess() (recovered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	recovered = t.warnedError != ""
	t.status.Successes++
	t.status.LastSuccess = time.Now()
	t.status.FailingSince = time.Time{}
	t.status.Error = ""
	t.warnedError = ""
	return recovered
}

// recordFailure counts a failure. It returns the new status, and whether the caller should log a
// warning.
func (t *Task) recordFailure(err error) (_ Status, warn bool) {
	message, now := clip.Line(err.Error(), maxErrorLength), time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status.Failures++
	t.status.FailingSince, t.status.Error = cmp.Or(t.status.FailingSince, now), message
	interval := logInterval
	if message == t.warnedError {
		interval = reminderInterval
	}
	warn = now.Sub(t.warned) >= interval
	if warn {
		t.warned, t.warnedError = now, message
	}
	return t.status, warn
}
