package ops

import "github.com/elliptics-registry/elliptics-registry/internal/config/policy"

// PlanTeams compares a file of teams with the registry. It changes nothing.
var PlanTeams = Op[PlanTeamsRequest, TeamPlan]{"teams/plan"}

// PlanTeamsRequest holds a file of teams.
type PlanTeamsRequest struct {
	File         string `json:"file" param:"required"`   // the YAML text
	RemoveRobots bool   `json:"remove_robots,omitempty"` // also remove a team's own robots that the file lacks
	KeepTokens   bool   `json:"keep_tokens,omitempty"`   // keep the robots' tokens that removed members have created
	AllTeams     bool   `json:"all_teams,omitempty"`     // refuse the request unless the user may see every team
}

// TeamPlan lists what would make the teams of a registry match a file.
type TeamPlan struct {
	// The changes in the order in which they must be made. It is empty if the file has mistakes.
	Changes []TeamChange `json:"changes"`
	// What the changes leave unresolved: inactive members, suspended teams, and robots that stay.
	Problems []string `json:"problems,omitempty"`
	// The teams that the file omits, among those that the user may see. No change concerns them.
	Omitted []string `json:"omitted,omitempty"`
	// The warnings that the changes cause, such as the tokens that the removal of a lead revokes.
	Warnings []string `json:"warnings,omitempty"`
	// The reasons why the file cannot be applied.
	Mistakes []FileMistake `json:"mistakes,omitempty"`
}

// FileMistake is a mistake in one line of a file.
type FileMistake struct {
	Line    int    `json:"line"`
	Message string `json:"message"`
}

// TeamAction is the kind of a TeamChange.
type TeamAction string

// These are the actions of a TeamPlan.
const (
	TeamCreated    TeamAction = "create"
	MemberAdded    TeamAction = "add"
	MemberPromoted TeamAction = "promote"
	MemberDemoted  TeamAction = "demote"
	MemberRemoved  TeamAction = "remove"
)

// TeamChange creates a team, or changes one of its members or robots.
type TeamChange struct {
	Action   TeamAction  `json:"action" jsonschema:"enum=create,enum=add,enum=promote,enum=demote,enum=remove"`
	Team     string      `json:"team"`
	Member   string      `json:"member,omitempty"`
	Role     policy.Role `json:"role,omitempty"`     // the role after the change
	Previous policy.Role `json:"previous,omitempty"` // the role before the change
}
