package people

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// RemoveUser removes an account or a user of an issuer, and ends the user's sessions, tokens,
// invitations, and memberships. The warnings describe what the user leaves behind. It fails with
// accounts.ErrUnknown for any other name, and also works while accounts or teams are damaged.
func (o Operator) RemoveUser(ctx context.Context, name string) (warnings []string, err error) {
	if o.Issuers.HasUser(name) {
		return o.removeIssuerUser(ctx, name)
	}
	err = o.removeAccount(ctx, name)
	o.Audit(access.Record{Action: access.ActionUserRemove, For: name}.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	if inFile, _ := o.FileUsers(); slices.Contains(inFile, name) {
		warnings = []string{`the password file also has a user with this name, whom "user rm" removes on the server`}
	} else {
		warnings = o.leaveTeams(ctx, name)
	}
	return append(warnings, o.afterLocalRemoval(ctx, name)...), nil
}

// FinishRemoval is RemoveUser for a user who has just been removed from the password file. It also
// removes an account that the user has hidden. Failures are warnings, because the user's password
// no longer works.
func (o Operator) FinishRemoval(ctx context.Context, name string) (warnings []string) {
	if err := o.removeAccount(ctx, name); err != nil && !errors.Is(err, accounts.ErrUnknown) {
		warnings = append(warnings, "cannot check for an account with the same name: "+err.Error())
	}
	return slices.Concat(warnings, o.leaveTeams(ctx, name), o.afterLocalRemoval(ctx, name))
}

func (o Operator) removeAccount(ctx context.Context, name string) error {
	if !o.Rules.Access.HasAccounts() {
		return accounts.ErrUnknown
	}
	if err := o.Accounts.Remove(ctx, name); err != nil {
		return err
	}
	o.Tokens.RevokeOfAccount(ctx, name)
	return nil
}

func (o Operator) removeIssuerUser(ctx context.Context, name string) (warnings []string, err error) {
	warnings = o.misspelledLeaver(ctx, name)
	warnings = append(warnings, o.lastLeadOfAny(ctx, name)...)
	// A remaining membership is a failure, because it would apply again at the next sign-in.
	lockOutErr := o.Tokens.LockOut(ctx, name)
	memberships, membershipsErr := o.endMemberships(ctx, name)
	invitations, invitationsErr := o.endInvitations(ctx, name)
	err = errors.Join(lockOutErr, membershipsErr, invitationsErr)
	o.Audit(access.Record{Action: access.ActionUserRemove, For: name}.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	warnings = append(warnings, "the user's groups and the rules of the configuration apply again at the next sign-in, so the issuer must refuse the user too")
	return slices.Concat(warnings, memberships, invitations, o.leftBehind(ctx, name)), nil
}

func (o Operator) leaveTeams(ctx context.Context, name string) (warnings []string) {
	warnings = o.lastLeadOfAny(ctx, name)
	memberships, err := o.endMemberships(ctx, name)
	if err != nil {
		o.Logger.Warn("cannot end the memberships of a removed user", "user", name, "error", err)
		return []string{fmt.Sprintf(`teams may still list %s; "team rm-member" ends that`, name)}
	}
	return append(warnings, memberships...)
}

// endMemberships audits each membership with its team, so that the team's activity shows it.
func (o Operator) endMemberships(ctx context.Context, name string) (warnings []string, _ error) {
	left, err := o.Tokens.Teams().RemoveUser(ctx, name)
	for _, team := range left {
		o.Audit(access.Record{Action: access.ActionTeamRemoveMember, Team: team, For: name})
	}
	if len(left) > 0 {
		const text = `%s was a member of %s; if you keep teams in a file, remove the name there too, before the next "team apply"`
		warnings = []string{fmt.Sprintf(text, name, english.OxfordWordSeries(left, "and"))}
	}
	return warnings, err
}

// leftBehind describes the secrets that a removed user may have kept, and the user's rules.
func (o Operator) leftBehind(ctx context.Context, name string) []string {
	isLeaver := func(creator string) bool { return creator == name }
	return slices.Concat(o.LeftTokens(ctx, isLeaver, tokens.IsAnyRobot), o.leftSettings(ctx, isLeaver))
}

// afterLocalRemoval ends the invitations of a local user, and adds leftBehind. It only logs a
// failure, because an invitation is refused anyway once its local author is missing.
func (o Operator) afterLocalRemoval(ctx context.Context, name string) []string {
	warnings, err := o.endInvitations(ctx, name)
	if err != nil {
		o.Logger.Warn("cannot end the invitations of a removed user", "user", name, "error", err)
	}
	return append(warnings, o.leftBehind(ctx, name)...)
}

// leftSettings describes the retention rules and the webhooks that a leaver has given to teams.
func (o Operator) leftSettings(ctx context.Context, isLeaver func(name string) bool) (warnings []string) {
	if !o.Rules.Access.HasTeams() {
		return nil
	}
	current, err := o.Tokens.Teams().Read(ctx)
	if err != nil {
		return []string{"the teams could not be read, so check who has saved their retention rules and webhooks"}
	}
	records := o.Tokens.Teams().Records()
	if o.Rules.TeamRetention {
		warnings = teamretention.LeftBehind(ctx, records, current.All(), isLeaver)
	}
	return append(warnings, teamhooks.LeftBehind(ctx, records, current.All(), isLeaver)...)
}

// LeftTokens describes the valid tokens of robots whose secrets a leaver has seen. They are not
// revoked, because CI would stop.
func (o Operator) LeftTokens(ctx context.Context, isCreator, isRobot func(name string) bool) (warnings []string) {
	list, err := o.Tokens.ListOf(ctx, isRobot)
	if err != nil {
		warnings = append(warnings, "some tokens could not be read, so check who has created those of robots")
	}
	type origin struct{ robot, creator string }
	var origins []origin
	ids := make(map[origin][]string)
	for _, t := range list {
		if !isCreator(t.By) || t.Ended {
			continue
		}
		from := origin{t.For.Name, t.By}
		if ids[from] == nil {
			origins = append(origins, from)
		}
		ids[from] = append(ids[from], t.ID)
	}
	for _, from := range origins {
		warnings = append(warnings, tokens.LeftBehind(ids[from], from.robot, from.creator))
	}
	return warnings
}
