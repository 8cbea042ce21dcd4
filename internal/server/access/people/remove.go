package people

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// UnknownUserError means that nothing has the name of a removal. Hints name other spellings, or
// say what the removal has recorded.
type UnknownUserError struct {
	Name  string
	Hints []string
}

func (e *UnknownUserError) Error() string {
	text := fmt.Sprintf(`there is no user %q with a password, sign-in, token, or membership; see "user list" for the spelling`, e.Name)
	return strings.Join(append([]string{text}, e.Hints...), "; ")
}

// ErrUnfinished means that a removed user may have kept some access.
var ErrUnfinished = errors.New("the user may still have a session, a token, or a role in a team, so repeat the removal")

// RemoveUser removes an account or a user of an issuer, and ends the user's sessions, tokens,
// invitations, and memberships, and the robots' tokens that the user has created. The warnings
// describe those tokens, and what the user leaves behind. It also works while accounts or teams are
// damaged.
//
// It locks any name out, so that a repetition finishes an interrupted removal, and then fails with
// an *UnknownUserError if nothing had that name. For a user of the password file, it fails with
// accounts.ErrUnknown, and changes nothing.
func (o Operator) RemoveUser(ctx context.Context, request ops.RemoveUserRequest) (warnings []string, err error) {
	warnings, err = o.removeUser(ctx, request)
	if !request.DryRun {
		o.Audit(access.Record{Action: access.ActionUserRemove, For: request.Name}.WithOutcome(err))
	}
	return warnings, err
}

func (o Operator) removeUser(ctx context.Context, request ops.RemoveUserRequest) (warnings []string, err error) {
	if o.Issuers.HasUser(request.Name) {
		return o.removeIssuerUser(ctx, request)
	}
	onlyAdministrator := o.onlyAdministrator(ctx, request.Name)
	hadAccount, err := o.removeAccount(ctx, request)
	if err != nil {
		return nil, err
	}
	inFile, err := o.FileUsers()
	switch isInFile := slices.Contains(inFile, request.Name); {
	case isInFile && hadAccount:
		return []string{`the password file also has a user with this name, whom "user rm" removes on the server`}, nil
	case isInFile:
		return nil, accounts.ErrUnknown
	case err != nil && !hadAccount:
		return nil, err
	}
	return o.endAccess(ctx, leaver{RemoveUserRequest: request, hadAccount: hadAccount, onlyAdministrator: onlyAdministrator})
}

// FinishRemoval is RemoveUser for a user who has just been removed from the password file. It also
// removes an account that the user has hidden.
func (o Operator) FinishRemoval(ctx context.Context, request ops.RemoveUserRequest) (warnings []string, err error) {
	_, accountErr := o.removeAccount(ctx, request)
	warnings, err = o.endAccess(ctx, leaver{RemoveUserRequest: request, hadLogin: true, onlyAdministrator: o.onlyAdministrator(ctx, request.Name)})
	if err == nil && accountErr != nil {
		err = fmt.Errorf("%w: %w", ErrUnfinished, accountErr)
	}
	return warnings, err
}

func (o Operator) removeAccount(ctx context.Context, request ops.RemoveUserRequest) (existed bool, err error) {
	if !o.Rules.Access.HasAccounts() {
		return false, nil
	}
	if request.DryRun {
		current, err := o.Accounts.Read(ctx)
		return err == nil && current.Find(request.Name) != nil, err
	}
	err = o.Accounts.Remove(ctx, request.Name)
	if errors.Is(err, accounts.ErrUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	o.Tokens.RevokeOfAccount(ctx, request.Name)
	return true, nil
}

func (o Operator) removeIssuerUser(ctx context.Context, request ops.RemoveUserRequest) (warnings []string, err error) {
	hints := o.misspelledLeaver(ctx, request.Name)
	warnings, err = o.endAccess(ctx, leaver{RemoveUserRequest: request, hadLogin: o.Tokens.HasSignedIn(ctx, request.Name)})
	if unknown, ok := errors.AsType[*UnknownUserError](err); ok {
		unknown.Hints = slices.DeleteFunc(hints, func(hint string) bool { return hint == checkSpelling })
	}
	if err != nil {
		return warnings, err
	}
	const again = "the user's groups and the rules of the configuration apply again at the next sign-in, so the issuer must refuse the user too"
	return slices.Concat(hints, []string{again}, warnings), nil
}

// leaver is a user whose password, if there was one, is gone.
type leaver struct {
	ops.RemoveUserRequest
	hadAccount bool // The removal of an account has already ended its sessions and tokens.
	hadLogin   bool // a line in the password file, or a sign-in

	onlyAdministrator []string // the warning of Operator.onlyAdministrator
}

// endAccess takes every step, even after a failure, because each one closes another way in.
func (o Operator) endAccess(ctx context.Context, l leaver) (warnings []string, _ error) {
	robots, robotsErr := o.RobotTokens(ctx, tokens.IsAnyRobot)
	owners, _ := o.Tokens.Owners(ctx) // RobotTokens has read the same list.
	lastLead := o.lastLeadOfAny(ctx, l.Name)

	var lockOutErr error
	if !l.DryRun && !l.hadAccount {
		lockOutErr = o.Tokens.LockOut(ctx, l.Name)
	}
	memberships, membershipsErr := o.endMemberships(ctx, l)
	invitations, invitationsErr := o.endInvitations(ctx, l)
	revoked, revokeErr := o.RevokeCreated(ctx, robots, l.Name, l.Leaving)
	warnings = slices.Concat(revoked, l.onlyAdministrator, lastLead, memberships, invitations)

	hadName := l.hadAccount || l.hadLogin || slices.Contains(owners, l.Name) || len(memberships)+len(robots.CreatedBy(l.Name)) > 0
	// After an interrupted removal, the rules may be the only trace of a user of the password file.
	isInRules := o.Rules.Access != nil && len(o.Rules.Naming(l.Name)) > 0
	isRecorded := (hadName || isInRules) && !l.DryRun && !l.hadAccount && !o.Issuers.HasUser(l.Name)
	var recordErr error
	if isRecorded {
		recordErr = o.Tokens.RecordRemoval(ctx, l.Name)
	}
	if l.KeepTokens {
		robotsErr = nil // Only their list is incomplete.
	}
	if err := cmp.Or(lockOutErr, membershipsErr, invitationsErr, revokeErr, robotsErr, recordErr); err != nil {
		return warnings, fmt.Errorf("%w: %w", ErrUnfinished, err)
	}
	if !hadName {
		unknown := &UnknownUserError{Name: l.Name}
		if isRecorded {
			unknown.Hints = []string{"rules name this user, so the removal is recorded, and a new user with this name needs --adopt"}
		}
		return nil, unknown
	}
	isLeaver := func(creator string) bool { return creator == l.Name }
	return slices.Concat(warnings, o.leftSettings(ctx, isLeaver), robots.OfUnknownCreators()), nil
}

// endMemberships audits each membership with its team, so that the team's activity shows it.
func (o Operator) endMemberships(ctx context.Context, l leaver) (warnings []string, _ error) {
	name := l.Name
	if l.DryRun {
		return o.previewMemberships(ctx, name)
	}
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

func (o Operator) previewMemberships(ctx context.Context, name string) (warnings []string, _ error) {
	current, err := o.Tokens.Teams().Read(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range current.All() {
		if role := t.Members[name].Role; role != "" {
			warnings = append(warnings, fmt.Sprintf("%s would lose the role %s in the team %s", name, role, t.Name))
		}
	}
	return warnings, nil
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
