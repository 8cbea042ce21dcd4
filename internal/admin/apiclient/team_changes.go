package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// ChangeTeam makes one change of an ops.TeamPlan.
func (c *Client) ChangeTeam(ctx context.Context, change ops.TeamChange, leaving ops.Leaving) (ops.ChangedTeam, error) {
	switch change.Action {
	case ops.TeamCreated:
		return Do(ctx, c, ops.CreateTeam, ops.CreateTeamRequest{Team: change.Team})
	case ops.MemberRemoved:
		return Do(ctx, c, ops.RemoveMember, ops.RemoveMemberRequest{Team: change.Team, Member: change.Member, Leaving: leaving})
	default:
		return Do(ctx, c, ops.AddMember, ops.AddMemberRequest{Team: change.Team, Member: change.Member, Role: string(change.Role)})
	}
}
