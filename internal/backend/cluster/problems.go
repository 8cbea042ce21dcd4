package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	noQuorumProblem = problem.Define("cluster-no-quorum", problem.Critical)
	divergedProblem = problem.Define("cluster-diverged", problem.Critical)
	downProblem     = problem.Define("cluster-machine-down", problem.Warning)
	settingsProblem = problem.Define("cluster-settings-differ", problem.Warning)
	versionsProblem = problem.Define("cluster-versions-differ", problem.Warning)
	degradedProblem = problem.Define("cluster-degraded", problem.Warning)
)

const (
	reportPath = "/members/report"
	// ReportTimeout is how long a member may take to produce its Report.
	ReportTimeout = 6 * time.Second
)

// Report is what a registry tells the other members about itself, apart from its State.
type Report struct {
	Version  string            `json:"version"`
	Problems []problem.Problem `json:"problems"`
	// Notices has its own field, because older versions would take them for problems.
	Notices []problem.Problem `json:"notices,omitempty"`
	// Settings holds the values to compare, by their configuration keys.
	Settings map[string]Setting `json:"settings,omitempty"`
}

// ServeReport sets the function that produces this member's Report when another member asks for it.
// The context that is passed to source ends after ReportTimeout.
func (c *Cluster) ServeReport(source func(context.Context) Report) { c.report.Store(&source) }

func (c *Cluster) serveReport(w http.ResponseWriter, r *http.Request) {
	source := c.report.Load()
	if source == nil {
		http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), ReportTimeout)
	defer cancel()
	reply(w, (*source)(ctx))
}

// Check returns the problems of the cluster, followed by the problems that the other members report
// about themselves. It also returns the name and the version of each member; the caller supplies
// this member's own version and settings. If starting is true, Check omits the transient problems
// that every healthy cluster has while it starts.
func (c *Cluster) Check(ctx context.Context, own Report, starting bool) ([]problem.Problem, []problem.Machine) {
	s := c.Status(ctx)
	reports := make([]Report, len(s.Machines))
	var calls sync.WaitGroup
	for i, m := range s.Machines {
		switch {
		case m.ID == s.Self:
			reports[i] = own
		case m.Error == "":
			calls.Go(func() { reports[i] = c.reportOf(ctx, m.ID, starting) })
		}
	}
	calls.Wait()

	problems := s.listProblems(starting)
	var machines []problem.Machine
	for i, report := range reports {
		name := s.Machines[i].Name
		machines = append(machines, problem.Machine{Name: name, Version: report.Version})
		for _, p := range slices.Concat(report.Problems, report.Notices) {
			p.Machines = []string{name}
			problems = append(problems, p)
		}
	}
	if slices.ContainsFunc(reports, func(r Report) bool { return r.Version != "" && r.Version != own.Version }) {
		problems = append(problems, versionsProblem.New("The machines run different versions.", "Finish the upgrade, one machine at a time."))
	}
	return append(problems, disagreements(machines, reports)...), machines
}

// reportOf asks a member for its Report. If the request fails, the returned Report contains a
// single problem that describes the failure.
func (c *Cluster) reportOf(ctx context.Context, id ID, starting bool) (r Report) {
	c.mu.Lock()
	address := c.addressOf(id)
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, ReportTimeout+time.Second)
	defer cancel()
	_, err := exchangeJSON(ctx, c.client, address, reportPath, nil, &r)
	refusal, refused := errors.AsType[*peers.ResponseError](err)
	switch {
	case err == nil:
	case refused && refusal.Status == http.StatusServiceUnavailable && starting:
	default:
		r.Problems = []problem.Problem{problem.Incomplete.New("The request for problems failed: "+reason(err), "Read the log there, and check the status again.")}
	}
	return r
}

// listProblems returns the problems of all members. In contrast, "cluster status" shows only the
// most urgent advice.
func (s *Status) listProblems(starting bool) (list []problem.Problem) {
	switch {
	case s.Removed || s.Clone || s.IsSplit():
		return []problem.Problem{divergedProblem.New("The running machines do not form one cluster.", s.Next.Text)}
	case !s.Formed || s.MayFail < 0:
		cause := "The cluster has no quorum, so pushes fail, and by default so do pulls. " + s.describe(func(m *State) bool { return !m.participates() })
		return []problem.Problem{noQuorumProblem.New(cause, s.Next.Text)}
	}
	faults := s.faults()
	for i, f := range faults {
		// A member's first fault often causes further faults, so list each member only under its
		// first one.
		isFirst := func(m *State) bool {
			return !m.Leaving && slices.IndexFunc(faults, func(f fault) bool { return f.affects(m) }) == i
		}
		names := s.names(isFirst)
		if len(names) > 0 && (f.action != ActionWait || !starting) {
			list = append(list, kindOf(f.action).New(s.describe(isFirst)+s.describeTolerance(), f.advice(names)))
		}
	}
	if len(list) == 0 && s.Next.Action != ActionNone && !starting {
		list = append(list, degradedProblem.New("The membership is changing. "+s.describeTolerance(), s.Next.Text))
	}
	return list
}

func kindOf(remedy Action) problem.Kind {
	switch remedy {
	case ActionStart:
		return downProblem
	case ActionRejoin:
		return divergedProblem
	case ActionCopyConfig:
		return settingsProblem
	}
	return degradedProblem
}

// describe returns a sentence about the state of each member for which match is true.
func (s *Status) describe(match func(*State) bool) string {
	var text strings.Builder
	for i := range s.Machines {
		if m := &s.Machines[i]; match(m) {
			fmt.Fprintf(&text, "%s: %s. ", quote(m.Name), m)
		}
	}
	return text.String()
}
