package teamfile

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Registry is what a plan depends on besides the file.
type Registry struct {
	Teams map[string]ops.Team // all teams, by name
	// Occupied holds the namespaces that have images but no team yet, by the name of their team.
	Occupied map[string]string
	// CheckNew fails if the access rules forbid a new team with this name.
	CheckNew func(team string) error
	// CheckMember fails unless a team can give a role to a name. It need not check that a team's
	// robot exists.
	CheckMember func(team, name string, role policy.Role) error
	MaxMembers  int    // of one team, including its robots
	Caller      string // the user who will make the changes
}

// phase orders the changes across all teams.
type phase int

const (
	creating phase = iota // teams and their own robots, to which other teams can refer
	granting
	revoking // after granting, so that a team keeps a lead during a handover
	leaving  // the caller's own roles, which the earlier changes may need
	phases
)

type planner struct {
	Registry
	file         map[string]Team
	removeRobots bool

	changes [phases][]ops.TeamChange
	plan    ops.TeamPlan
}

// Plan returns the changes that make the registry's teams match a file, or else all mistakes of the
// file. It validates only the entries that differ from the registry.
func Plan(file []Team, registry Registry, removeRobots bool) ops.TeamPlan {
	p := planner{Registry: registry, file: make(map[string]Team), removeRobots: removeRobots}
	for _, t := range file {
		p.file[t.Name] = t
	}
	for _, t := range file {
		p.planTeam(t)
	}
	slices.SortStableFunc(p.plan.Mistakes, func(a, b ops.FileMistake) int { return cmp.Compare(a.Line, b.Line) })
	p.plan.Changes = []ops.TeamChange{}
	if len(p.plan.Mistakes) == 0 {
		p.plan.Changes = append(p.plan.Changes, slices.Concat(p.changes[:]...)...)
	}
	return p.plan
}

func (p *planner) refuse(line int, format string, args ...any) {
	p.plan.Mistakes = append(p.plan.Mistakes, ops.FileMistake{Line: line, Message: fmt.Sprintf(format, args...)})
}

func (p *planner) report(format string, args ...any) {
	p.plan.Problems = append(p.plan.Problems, fmt.Sprintf(format, args...))
}

func (p *planner) planTeam(wanted Team) {
	team, exists := p.Teams[wanted.Name]
	switch {
	case p.Occupied[wanted.Name] != "":
		const text = `%s already has images, possibly deleted ones; to give them to the new team, first run "team create URL %s --adopt"`
		p.refuse(wanted.Line, text, p.Occupied[wanted.Name], wanted.Name)
	case !exists:
		if err := p.CheckNew(wanted.Name); err != nil {
			p.refuse(wanted.Line, "the team %q cannot be created, because %s", wanted.Name, err)
		}
		p.add(ops.TeamChange{Action: ops.TeamCreated, Team: wanted.Name})
	case team.Suspended:
		p.report("the team %q is suspended, and grants nothing until policy.teams gives it %s again", team.Name, team.Namespace)
	}
	members := slices.Concat(team.Members, team.Robots)
	if len(wanted.Members) == 0 && len(members) > 0 {
		p.refuse(wanted.Line, `the team %q would lose its last member; list one, or take the team out of the file and use "team rm"`, team.Name)
		return
	}
	current := make(map[string]ops.TeamMember)
	for _, m := range members {
		current[m.Name] = m
	}
	listed := make(map[string]Member)
	for _, m := range wanted.Members {
		if first, isRepeated := listed[m.Name]; !isRepeated {
			listed[m.Name] = m
			p.planMember(wanted.Name, m, current[m.Name])
		} else if first.Role != m.Role {
			p.refuse(m.Line, "%.64q is already a %s in line %d; keep one role, which includes the lower ones", m.Name, first.Role, first.Line)
		}
	}
	peak := len(listed)
	for _, m := range members {
		if _, isListed := listed[m.Name]; !isListed {
			peak++
			p.planRemoval(wanted.Name, m)
		}
	}
	if peak > max(p.MaxMembers, len(members)) {
		const text = "the team %q would have %d members and robots before any removal, but the limit is %d; list fewer, or apply the removals first"
		p.refuse(wanted.Line, text, wanted.Name, peak, p.MaxMembers)
	}
}

// planMember plans one entry of the file. current is the zero value for a new member.
func (p *planner) planMember(team string, wanted Member, current ops.TeamMember) {
	if current.Inactive != "" {
		// Any change of the role would give it to the user who has the name now.
		p.report("the role of %q in the team %q grants nothing, because %s", current.Name, team, current.Inactive)
		return
	}
	if p.lacksRobot(wanted.Name) {
		p.refuse(wanted.Line, "%.64q does not exist, or is being removed; list this robot in its own team too", wanted.Name)
		return
	}
	if wanted.Role == current.Role {
		return
	}
	if err := p.CheckMember(team, wanted.Name, wanted.Role); err != nil {
		p.refuse(wanted.Line, "%.64q cannot be a %s: %s", wanted.Name, wanted.Role, err)
		return
	}
	change := ops.TeamChange{Action: ops.MemberDemoted, Team: team, Member: wanted.Name, Role: wanted.Role, Previous: current.Role}
	switch {
	case current.Role == "":
		change.Action = ops.MemberAdded
	case wanted.Role.Exceeds(current.Role):
		change.Action = ops.MemberPromoted
	}
	p.add(change)
}

// lacksRobot reports whether a name is that of a team's robot which will not exist after the run.
func (p *planner) lacksRobot(name string) bool {
	_, owner, isRobot := policy.ParseTeamRobot(name)
	wanted, isInFile := p.file[owner]
	if !isRobot || wanted.lists(name) {
		return false
	}
	exists := slices.ContainsFunc(p.Teams[owner].Robots, func(robot ops.TeamMember) bool { return robot.Name == name })
	return !exists || (isInFile && p.removeRobots)
}

func (p *planner) planRemoval(team string, m ops.TeamMember) {
	if policy.IsRobotOf(team, m.Name) && !p.removeRobots {
		p.report("%q stays although the file lacks it, because its removal permanently ends its tokens; list it, or add --remove-robots", m.Name)
		return
	}
	p.add(ops.TeamChange{Action: ops.MemberRemoved, Team: team, Member: m.Name, Previous: m.Role})
}

func (p *planner) add(c ops.TeamChange) {
	when := revoking
	switch {
	case c.Action == ops.TeamCreated, c.Action == ops.MemberAdded && policy.IsRobotOf(c.Team, c.Member):
		when = creating
	case c.Role.Exceeds(c.Previous):
		when = granting
	case c.Member == p.Caller:
		when = leaving
	}
	p.changes[when] = append(p.changes[when], c)
}
