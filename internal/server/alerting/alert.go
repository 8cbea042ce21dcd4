package alerting

import (
	"cmp"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
)

const (
	criticalDelay = time.Minute
	warningDelay  = 15 * time.Minute // also for notices
	endDelay      = time.Hour
	// quietPeriod is the least time between two announcements of a code with the same severity.
	quietPeriod    = 24 * time.Hour
	reminderPeriod = 7 * 24 * time.Hour
	// memberDelay is how much longer a member waits than the one before it.
	memberDelay = 2 * time.Minute
)

// Observation is the result of running the checks once.
type Observation struct {
	Status problem.Status
	// Muted lists the codes of the notices that an operator has dismissed, or has configured as
	// notices.
	Muted []string
	// IsComplete means that the checks have run, so that a problem that is missing has ended.
	IsComplete bool
	// Silent lists the members of a cluster that have not reported their problems.
	Silent []string
	// Rank is the number of members that send a message before this one does.
	Rank int
}

// announced returns the problems that webhooks get, merged by their code.
func (o *Observation) announced() map[string]problem.Problem {
	merged := make(map[string]problem.Problem)
	for _, p := range slices.Concat(o.Status.Problems, o.Status.Notices) {
		if p.Severity == problem.Notice && !p.HasDeadline() {
			continue
		}
		other := merged[p.Code]
		machines := slices.Compact(slices.Sorted(slices.Values(slices.Concat(other.Machines, p.Machines))))
		// The status lists the higher severities first.
		merged[p.Code] = problem.Problem{Code: p.Code, Severity: cmp.Or(other.Severity, p.Severity), Machines: machines}
	}
	return merged
}

// announcement is what an endpoint has last been told about a code. It is stored.
type announcement struct {
	// Version decides between two copies, which a time could not do after a wrong clock.
	Version  int              `json:"version"`
	At       time.Time        `json:"at"` // the time of the last message that was not an end
	Severity problem.Severity `json:"severity"`
	Machines []string         `json:"machines,omitempty"`
	HasEnded bool             `json:"ended,omitempty"`
}

func (a announcement) isOpen() bool { return a.Version > 0 && !a.HasEnded }

// alert is the state of one code for one endpoint. Only last survives a restart.
type alert struct {
	last announcement

	current       problem.Problem // as it was last seen
	presentSince  time.Time       // zero while the problem is absent
	criticalSince time.Time       // zero unless the problem is critical
	absentFor     time.Duration   // counts only while the checks run
	checkedAbsent time.Time       // the previous round, if its checks have shown the absence

	sentID      string // of this process's last message
	failures    int    // of the attempts in a row
	unconfirmed int    // the failures that may have shown the message
	retryAt     time.Time
}

func (a *alert) notePresent(p problem.Problem, now time.Time) {
	a.current = p
	a.presentSince = cmp.Or(a.presentSince, now)
	a.criticalSince = cmp.Or(a.criticalSince, now)
	if p.Severity != problem.Critical {
		a.criticalSince = time.Time{}
	}
	a.absentFor = 0
	a.checkedAbsent = time.Time{}
}

func (a *alert) noteAbsent(o *Observation, now time.Time) {
	a.presentSince = time.Time{}
	a.criticalSince = time.Time{}
	isSilent := func(machine string) bool { return slices.Contains(o.Silent, machine) }
	if !o.IsComplete || slices.ContainsFunc(slices.Concat(a.current.Machines, a.last.Machines), isSilent) {
		a.checkedAbsent = time.Time{}
		return
	}
	a.absentFor += now.Sub(cmp.Or(a.checkedAbsent, now))
	a.checkedAbsent = now
}

var urgency = map[problem.Severity]int{problem.Notice: 1, problem.Warning: 2, problem.Critical: 3}

// due returns the kind of message that the endpoint should get now, or "". Every period is longer
// by delay.
func (a *alert) due(now time.Time, delay time.Duration) webhook.AlertKind {
	if a.presentSince.IsZero() {
		if a.last.isOpen() && a.absentFor >= endDelay+delay {
			return webhook.AlertEnded
		}
		return ""
	}
	waitsUntil := a.presentSince.Add(warningDelay)
	if a.current.Severity == problem.Critical {
		waitsUntil = a.criticalSince.Add(criticalDelay)
	}
	age := now.Sub(a.last.At).Abs() // A clock that was ahead must not silence the code.
	switch {
	case now.Before(waitsUntil.Add(delay)):
		return ""
	case urgency[a.current.Severity] > urgency[a.last.Severity], a.last.HasEnded && age >= quietPeriod+delay:
		return webhook.AlertStarted
	case a.last.isOpen() && age >= reminderPeriod+delay:
		return webhook.AlertContinues
	}
	return ""
}

// after returns the announcement that a message of the given kind would be.
func (a *alert) after(kind webhook.AlertKind, now time.Time) announcement {
	next := a.last
	if kind == webhook.AlertEnded {
		next.HasEnded = true
	} else {
		next = announcement{At: now.UTC(), Severity: a.current.Severity, Machines: a.current.Machines}
	}
	next.Version = a.last.Version + 1
	return next
}
