package ops

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// These are the operations on teams.
var (
	CreateTeam   = Op[CreateTeamRequest, ChangedTeam]{"teams/create"}
	RemoveTeam   = Op[TeamRequest, ChangedTeam]{"teams/remove"}
	AddMember    = Op[AddMemberRequest, ChangedTeam]{"teams/add"}
	RemoveMember = Op[RemoveMemberRequest, ChangedTeam]{"teams/remove-member"}
)

// TeamRequest names a team.
type TeamRequest struct {
	Team string `json:"team" param:"required"`
}

// CreateTeamRequest describes a new team.
type CreateTeamRequest struct {
	Team  string `json:"team" param:"required"`
	Lead  string `json:"lead,omitempty" param:"blank"` // the first lead
	Adopt bool   `json:"adopt,omitempty"`              // give the team the images that its namespace already has
}

// AddMemberRequest adds a member or a robot to a team, or changes its role.
type AddMemberRequest struct {
	Team string `json:"team" param:"required"`
	// One exact name, as in rules. robot:NAME@TEAM creates a robot of the team.
	Member string  `json:"member,omitempty" param:"required"`
	Robot  *string `json:"-" form:"robot"`                  // instead of Member, the short name of the team's own robot
	Role   string  `json:"role,omitempty" param:"required"` // one of reader, developer, and lead
	// OnlyNew refuses a name that the team already has.
	OnlyNew bool `json:"-" form:"only_new"`
}

// RemoveMemberRequest names a member or a robot of a team.
type RemoveMemberRequest struct {
	Team   string `json:"team" param:"required"`
	Member string `json:"member,omitempty" param:"required"`
	Leaving
}

// ChangedTeam describes the team that a request has changed.
type ChangedTeam struct {
	Name      string   `json:"name"`
	Namespace string   `json:"namespace"`
	Warnings  []string `json:"warnings,omitempty"`
}

// Team describes a team with its members and its own robots.
type Team struct {
	Name      string       `json:"name"`
	Namespace string       `json:"namespace"`
	Suspended bool         `json:"suspended,omitempty"` // the team grants nothing, because policy.teams has changed
	Members   []TeamMember `json:"members"`
	Robots    []TeamMember `json:"robots"` // only the team's own robots
	// The size of the team's repositories as last calculated. Absent while it is unknown.
	Bytes *int64 `json:"bytes,omitempty"`
}

// TeamMember describes a member or a robot of a team.
type TeamMember struct {
	Name     string      `json:"name"`
	Role     policy.Role `json:"role" jsonschema:"enum=reader,enum=developer,enum=lead"`
	Inactive string      `json:"inactive,omitempty"` // why the role grants nothing
}

// Leads returns the names of the members who manage the team.
func (t Team) Leads() (names []string) {
	for _, m := range t.Members {
		if m.Role == policy.Lead && m.Inactive == "" {
			names = append(names, m.Name)
		}
	}
	return names
}

// IsOnlyLead reports whether no other member manages the team. Robots manage nothing.
func (t Team) IsOnlyLead(member string) bool {
	isRobot := func(name string) bool { return strings.HasPrefix(name, "robot:") }
	return slices.Equal(slices.DeleteFunc(t.Leads(), isRobot), []string{member})
}
