// Package problem defines the list of problems that answers the question "is this registry
// healthy?". The command status, the web pages, and the metric elliptics_registry_problems all show
// that list.
//
// A feature defines each Kind of problem that it can have, and provides a Source that detects them.
// A Monitor runs the sources on demand.
package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
)

// Severity says how urgent a problem is.
type Severity string

// The severities appear in JSON and in metric labels.
const (
	Critical Severity = "critical" // clients are failing, or data is being lost
	Warning  Severity = "warning"  // the registry works, but needs an operator
	// Notice is for conditions that may be deliberate or transient. It is never a verdict: a Status
	// lists notices apart from its problems.
	Notice Severity = "notice"
)

// Kind is a class of problems that share a code and a severity.
type Kind struct {
	// Code begins with the feature's name, as in "backup-failing". Scripts and alerts rely on it.
	Code     string
	Severity Severity
}

var kinds []Kind

// Define registers a Kind. It must be called in the declaration of a package-level variable, and
// panics if the code is already defined.
func Define(code string, severity Severity) Kind {
	if slices.ContainsFunc(kinds, func(k Kind) bool { return k.Code == code }) {
		panic("problem: the code " + code + " is defined twice")
	}
	kinds = append(kinds, Kind{code, severity})
	return Kind{code, severity}
}

// Kinds returns all kinds that the program defines.
func Kinds() []Kind { return slices.Clone(kinds) }

// maxText limits the length of a problem's cause and of its remedy, in bytes. These texts can quote
// a long response from another server.
const maxText = 1200

// New returns a problem of this kind. cause says what is wrong, and remedy says what to do. Both
// texts are shown only to administrators, but must still contain no secrets. They should be
// complete sentences; New adds a missing capital letter and full stop.
func (k Kind) New(cause, remedy string) Problem {
	return Problem{Code: k.Code, Severity: k.Severity, Cause: sentence(cause), Remedy: sentence(remedy)}
}

func sentence(text string) string {
	text = clip.Line(text, maxText)
	if text != "" && 'a' <= text[0] && text[0] <= 'z' {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

// Problem is something that an operator should fix.
type Problem struct {
	// A stable name. Later versions add codes.
	Code     string   `json:"code"`
	Severity Severity `json:"severity"` // either warning or critical, or notice in the list of notices
	// The machines of a cluster that have reported the problem.
	Machines []string `json:"machines,omitempty"`
	Cause    string   `json:"cause"`
	Remedy   string   `json:"remedy"`
	// The argument for the command dismiss. It is absent if the problem cannot be dismissed.
	ID string `json:"id,omitempty"`
	// NeedsIntactStore hides the problem while the store may be damaged.
	NeedsIntactStore bool `json:"-"`

	wholeID     string // see DismissiblePart
	isRefusal   bool   // see AsRefusal
	hasDeadline bool   // see WithDeadline
}

// AsNotice returns the problem with the severity Notice.
func (p Problem) AsNotice() Problem {
	p.Severity = Notice
	return p
}

// SplitNotices separates the notices of a list from its problems. Neither result is nil.
func SplitNotices(list []Problem) (problems, notices []Problem) {
	problems, notices = []Problem{}, []Problem{}
	for _, p := range list {
		if p.Severity == Notice {
			notices = append(notices, p)
		} else {
			problems = append(problems, p)
		}
	}
	return problems, notices
}

// Machine describes a machine that the status covers.
//
// It identifies one of the registry processes whose problems a Status includes.
type Machine struct {
	// It is absent without a cluster.
	Name    string `json:"name,omitempty"`    // the cluster member's name; empty outside a cluster
	Version string `json:"version,omitempty"` // it is absent if the machine has not reported its version
}

// Status describes the problems of the registry.
type Status struct {
	Verdict  string    `json:"verdict"` // one of ok, warning, and critical
	Problems []Problem `json:"problems"`
	// Conditions that may be deliberate or transient. They do not affect the verdict.
	Notices  []Problem `json:"notices"`
	Machines []Machine `json:"machines"`
}

// OK is the Status.Verdict of a registry without problems.
const OK = "ok"

// NewStatus returns a Status with the critical problems first, and with the notices apart. It
// merges identical problems from several machines into one entry. If there is a critical problem,
// it omits problems of the kind Incomplete, because the failed checks are then merely a symptom.
func NewStatus(problems []Problem, machines []Machine) Status {
	problems = slices.SortedStableFunc(slices.Values(problems), compare)
	if len(problems) > 0 && problems[0].Severity == Critical {
		problems = slices.DeleteFunc(problems, func(p Problem) bool { return p.Code == Incomplete.Code })
	}
	var merged []Problem
	for _, p := range problems {
		last := len(merged) - 1
		if last >= 0 && compare(merged[last], p) == 0 {
			merged[last].Machines = slices.Sorted(slices.Values(slices.Concat(merged[last].Machines, p.Machines)))
		} else {
			merged = append(merged, p)
		}
	}
	s := Status{Verdict: OK, Machines: machines}
	s.Problems, s.Notices = SplitNotices(merged)
	if len(s.Problems) > 0 {
		s.Verdict = string(s.Problems[0].Severity)
	}
	return s
}

func compare(a, b Problem) int {
	// Comparing the severities as strings puts critical problems first, because "critical" sorts
	// before "notice" and "warning".
	return cmp.Or(cmp.Compare(a.Severity, b.Severity), cmp.Compare(a.Code, b.Code), cmp.Compare(a.Cause, b.Cause), cmp.Compare(a.Remedy, b.Remedy))
}

// Summary returns a short description of the status, such as "1 problem in 3 machines".
func (s Status) Summary() string {
	text := fmt.Sprintf("%d problems", len(s.Problems))
	switch len(s.Problems) {
	case 0:
		text = "No problems"
	case 1:
		text = "1 problem"
	}
	if len(s.Machines) > 1 {
		text += fmt.Sprintf(" in %d machines", len(s.Machines))
	}
	return text
}
