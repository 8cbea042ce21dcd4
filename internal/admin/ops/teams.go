package ops

import "github.com/elliptics-registry/elliptics-registry/internal/config/policy"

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
	Lead  string `json:"lead,omitempty" param:"blank"`
	Adopt bool   `json:"adopt,omitempty"` // the team may get existing images
}

// AddMemberRequest adds a member or a robot to a team, or changes its role.
type AddMemberRequest struct {
	Team   string  `json:"team" param:"required"`
	Member string  `json:"member,omitempty" param:"required"`
	Robot  *string `json:"-" form:"robot"` // instead of Member, the short name of the team's own robot
	Role   string  `json:"role,omitempty" param:"required"`
	// OnlyNew refuses a name that the team already has.
	OnlyNew bool `json:"-" form:"only_new"`
}

// RemoveMemberRequest names a member or a robot of a team.
type RemoveMemberRequest struct {
	Team   string `json:"team" param:"required"`
	Member string `json:"member,omitempty" param:"required"`
}

// ChangedTeam is the result of a change of a team.
type ChangedTeam struct {
	Name      string   `json:"name"`
	Namespace string   `json:"namespace"`
	Warnings  []string `json:"warnings,omitempty"`
}

// Team is a team with its members.
type Team struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	// Suspended is true if the team grants nothing, because policy.teams has changed.
	Suspended bool         `json:"suspended,omitempty"`
	Members   []TeamMember `json:"members"`
	Robots    []TeamMember `json:"robots"` // only the team's own robots
	// Bytes is the size of the team's repositories as last calculated, or nil if it is unknown.
	Bytes *int64 `json:"bytes,omitempty"`
}

// TeamMember is a member or a robot of a team.
type TeamMember struct {
	Name string      `json:"name"`
	Role policy.Role `json:"role"`
	// Inactive explains why the member's role grants nothing, or is "".
	Inactive string `json:"inactive,omitempty"`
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
