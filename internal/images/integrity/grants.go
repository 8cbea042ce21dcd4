package integrity

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// UnsafeGrants names the readable passwords, teams, and exceptions that consent to a loss would
// discard, because their revocations may be lost.
func UnsafeGrants(ctx context.Context, records *store.Records) (names []string, _ error) {
	for l := range schema.All() {
		if l.RevokedBy == "" {
			continue
		}
		isDamaged, err := records.IsListDamaged(ctx, l.Prefix)
		if err != nil {
			return nil, err
		}
		if !isDamaged {
			continue
		}
		isUnsafe, err := records.MayLackRevocations(ctx, l.Prefix)
		if err != nil {
			return nil, err
		}
		if !isUnsafe {
			continue
		}
		readable, err := readableGrants(ctx, records, l)
		if err != nil {
			return nil, err
		}
		names = append(names, readable...)
	}
	return names, nil
}

// readableGrants returns the sorted names of a list's grants that have no readable revocation.
func readableGrants(ctx context.Context, records *store.Records, l *schema.List) (names []string, _ error) {
	grants, err := records.SalvageList(ctx, l.Prefix)
	if err != nil {
		return nil, err
	}
	revoked, err := records.SalvageList(ctx, l.RevokedBy)
	if err != nil {
		return nil, err
	}
	for e := range grants.All() {
		if id, name := describeGrant(l.Prefix, e); name != "" && !revoked.Has(id) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// describeGrant returns the ID that revokes an entry, and a name for people. The name is "" for a
// part of a grant, such as a password or a member. Packages accounts, teams, and exceptions define
// the entries.
func describeGrant(list string, e format.ListEntry) (id, name string) {
	value := decodeGrant(e)
	first, rest, _ := strings.Cut(e.Name, " ")
	switch {
	case list == db.AccountsList && value.Kind == invitationEntry:
		return rest, fmt.Sprintf("the password and tokens of the account %q", first)
	case list == db.TeamsList && value.Namespace != "":
		return e.Name, fmt.Sprintf("the team %q except for the roles of accounts that need a reset", path.Base(value.Namespace))
	case list == db.ExceptionsList:
		repository, _, _ := strings.Cut(rest, " ")
		return first, fmt.Sprintf("the exception %s for %q", first, repository)
	case list != db.AccountsList && list != db.TeamsList:
		return e.Name, fmt.Sprintf("the readable entries of %q", list)
	}
	return "", ""
}

// WayBack returns a clause that says how to restore the entries that a damaged list loses, or "".
func WayBack(list string) string {
	if list != db.AccountsList && list != db.TeamsList {
		return ""
	}
	return `"import EXPORT --tokens" can then restore the lost accounts and teams from an earlier export, but may revive those that have ended since`
}
