package integrity

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// If revocations may be lost, no readable grant can be trusted. An account is then locked instead
// of discarded: it loses its password and its invitation's code, and thus its sessions and tokens.
// Its groups and roles grant nothing until an administrator resets it, so they can stay.

// grant has the fields of an entry of packages accounts and teams that a repair needs.
type grant struct {
	Kind      string // of an account's entry
	ID        string
	Account   string // the ID of an invitation; in a team, the origin of the member's account
	Origin    string // the ID of the first invitation, if the account was reset
	Hash      string // of a password, or of an invitation's code
	Parent    string // of a role
	Namespace string // of a team's root
}

// Values of grant.Kind.
const (
	invitationEntry = "invitation"
	passwordEntry   = "password"
)

// passwordChanged begins the value of a revocation, as kinds.PasswordChanged does.
const passwordChanged = "password change:"

// decodeGrant returns the zero value for other entries, such as exceptions, which are not JSON.
func decodeGrant(e format.ListEntry) grant {
	var g grant
	if json.Unmarshal(e.Value, &g) != nil {
		return grant{}
	}
	return g
}

// withdrawGrants rewrites a list of grants so that it grants nothing.
func (a *analysis) withdrawGrants(ctx context.Context, name, revocations string) error {
	list, err := a.records.SalvageList(ctx, name)
	if err != nil {
		return err
	}
	revoked, err := a.records.SalvageList(ctx, revocations)
	if err != nil {
		return err
	}
	var kept map[string]bool
	switch name {
	case db.AccountsList:
		kept, err = a.lockAccounts(ctx, list, revoked)
	case db.TeamsList:
		kept, err = a.rolesOfLockedAccounts(ctx, list, revoked)
	}
	if err != nil {
		return err
	}
	ts := max(a.records.Now(), list.Newest())
	var drops []format.ListEntry
	for e := range list.All() {
		if !kept[e.Name] {
			drops = append(drops, format.Drop(e.Name, ts))
		}
	}
	if err := a.records.Append(ctx, name, drops...); err != nil {
		return err
	}
	return a.records.Renew(ctx, name)
}

// lockAccounts revokes the passwords, so that no import restores them, and erases the codes of the
// invitations. It returns the names of the entries that may stay.
func (a *analysis) lockAccounts(ctx context.Context, accounts, revoked *store.List) (kept map[string]bool, _ error) {
	kept = make(map[string]bool)
	ts := max(a.records.Now(), accounts.Newest().Next())
	var revocations, invitations []format.ListEntry
	for e := range accounts.All() {
		g := decodeGrant(e)
		switch {
		case g.ID == "" || revoked.Has(g.ID) || revoked.Has(g.Account):
		case g.Kind == passwordEntry:
			user, _, _ := strings.Cut(e.Name, " ")
			revocation := format.Add(g.ID, ts)
			revocation.Value = []byte(passwordChanged + user)
			revocations = append(revocations, revocation)
		case g.Kind == invitationEntry:
			value, err := withoutHash(e.Value)
			if err != nil {
				return nil, err
			}
			invitation := format.Add(e.Name, ts)
			invitation.Value = value
			invitations = append(invitations, invitation)
			kept[e.Name] = true
		default:
			kept[e.Name] = g.Hash == ""
		}
	}
	if err := a.records.Append(ctx, db.RevocationsList, revocations...); err != nil {
		return nil, err
	}
	return kept, a.records.Append(ctx, db.AccountsList, invitations...)
}

func withoutHash(entry []byte) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(entry, &fields); err != nil {
		return nil, err
	}
	delete(fields, "hash")
	return json.Marshal(fields)
}

// rolesOfLockedAccounts returns the IDs of these roles, and of their teams. The role of an account
// that can still log in is not among them, because nobody would review it.
func (a *analysis) rolesOfLockedAccounts(ctx context.Context, teams, revoked *store.List) (kept map[string]bool, _ error) {
	locked, err := a.lockedAccounts(ctx)
	if err != nil {
		return nil, err
	}
	kept = make(map[string]bool)
	for e := range teams.All() {
		g := decodeGrant(e)
		if !locked[g.Account] || revoked.Has(g.ID) || revoked.Has(g.Parent) {
			continue
		}
		kept[g.ID] = true
		kept[g.Parent] = true // That is the team, or a lower role of the same account.
	}
	return kept, nil
}

// lockedAccounts returns the origins of the accounts without a password or an invitation's code.
func (a *analysis) lockedAccounts(ctx context.Context) (map[string]bool, error) {
	accounts, err := a.records.SalvageList(ctx, db.AccountsList)
	if err != nil {
		return nil, err
	}
	if accounts.Damaged() { // Their repair comes first, and has failed.
		return nil, store.ErrListDamaged
	}
	userOf := make(map[string]string) // by origin
	hasSecret := make(map[string]bool)
	for e := range accounts.All() {
		user, _, _ := strings.Cut(e.Name, " ")
		g := decodeGrant(e)
		if g.Kind == invitationEntry {
			userOf[cmp.Or(g.Origin, g.ID)] = user
		}
		hasSecret[user] = hasSecret[user] || g.Hash != ""
	}
	locked := make(map[string]bool)
	for origin, user := range userOf {
		locked[origin] = !hasSecret[user]
	}
	return locked, nil
}
