package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// TeamList holds the teams that the login may see.
type TeamList struct {
	Teams []Team `json:"teams"`
}

// Team is a team with its members and its own robots.
type Team struct {
	Name      string       `json:"name"`
	Namespace string       `json:"namespace"`
	Suspended bool         `json:"suspended,omitempty"`
	Members   []TeamMember `json:"members"`
	Robots    []TeamMember `json:"robots"`
}

// TeamMember is a member or a robot of a team.
type TeamMember struct {
	Name string      `json:"name"`
	Role policy.Role `json:"role"`
}

// Teams returns the login's teams, or all teams for an administrator.
func (c *Client) Teams(ctx context.Context) (list TeamList, err error) {
	err = c.call(ctx, "teams", nil, nil, &list)
	return list, err
}

// TeamAction names the route of a TeamChange.
type TeamAction string

// These are the changes of teams.
const (
	CreateTeam   TeamAction = "create"
	RemoveTeam   TeamAction = "remove"
	AddMember    TeamAction = "add"
	RemoveMember TeamAction = "remove-member"
)

// TeamChange is a request to change a team. Fields that its action does not use must be empty.
type TeamChange struct {
	Action TeamAction `json:"-"`
	Team   string     `json:"team"`
	Lead   string     `json:"lead,omitempty"`
	Adopt  bool       `json:"adopt,omitempty"`
	Member string     `json:"member,omitempty"`
	Role   string     `json:"role,omitempty"`
}

// ChangedTeam is the result of a TeamChange.
type ChangedTeam struct {
	Name      string   `json:"name"`
	Namespace string   `json:"namespace"`
	Warnings  []string `json:"warnings,omitempty"`
}

// ChangeTeam creates, changes, or removes a team.
func (c Commands) ChangeTeam(ctx context.Context, change TeamChange) (result ChangedTeam, err error) {
	err = c.post(ctx, "teams/"+string(change.Action), change, &result)
	return result, err
}
