package people

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// Invited returns the account that a code invites, or fails with accounts.ErrInvitation.
func (o Operator) Invited(ctx context.Context, code string) (*accounts.Account, error) {
	current, err := o.Accounts.Read(ctx)
	if err != nil {
		return nil, err
	}
	a := current.Invited(code)
	if a == nil {
		return nil, accounts.ErrInvitation
	}
	inFile, err := o.FileUsers()
	if err != nil {
		return nil, err
	}
	if a.LacksAuthor(current.UsersWith(inFile)) {
		return nil, accounts.ErrInvitation
	}
	return a, nil
}

// Accept is accounts.Store.Accept for an invitation that Invited finds.
func (o Operator) Accept(ctx context.Context, code, password string) (name string, err error) {
	if _, err := o.Invited(ctx, code); err != nil {
		return "", err
	}
	return o.Accounts.Accept(ctx, code, password)
}

// endInvitations returns a warning for each account whose invitation it has ended. For a local
// author, it only logs a failure, because the invitations of a missing user are refused anyway.
func (o Operator) endInvitations(ctx context.Context, author leaver) (warnings []string, err error) {
	if author.DryRun || !o.Rules.Access.HasAccounts() {
		return nil, nil
	}
	names, err := o.Accounts.EndInvitationsBy(ctx, author.Name)
	if err != nil && !o.Issuers.HasUser(author.Name) {
		o.Logger.Warn("cannot end the invitations of a removed user", "user", author.Name, "error", err)
		err = nil
	}
	for _, name := range names {
		warnings = append(warnings, fmt.Sprintf("the invitation of %s has ended too, so reset that account for a new link", name))
	}
	return warnings, err
}
