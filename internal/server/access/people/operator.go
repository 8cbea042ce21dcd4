package people

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"unicode"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Operator performs the operations of one request or command. It uses Accounts only if the rules
// turn accounts on.
type Operator struct {
	Tokens   *tokens.Store
	Accounts *accounts.Store
	// FileUsers returns the names in the password file.
	FileUsers func() ([]string, error)
	Issuers   Issuers
	Rules     *policy.Rules
	// Audit adds the acting user to a record, and writes it to the audit log.
	Audit  func(access.Record)
	Logger *slog.Logger
}

// NewOperator returns an Operator that can read. To make changes, set its Audit.
func NewOperator(t *tokens.Store, a *accounts.Store, fileUsers func() ([]string, error), issuers Issuers, rules *policy.Rules, log *slog.Logger) Operator {
	return Operator{Tokens: t, Accounts: a, FileUsers: fileUsers, Issuers: issuers, Rules: cmp.Or(rules, new(policy.Rules)), Logger: log}
}

// Issuers holds the names of the issuers in auth.oidc.
type Issuers []string

// maxName limits the name of a user of an issuer, in bytes, as it is limited at a sign-in.
const maxName = format.MaxEntryValue

// IssuersOf returns the issuers of a configuration.
func IssuersOf(c *config.Config) (names Issuers) {
	for _, issuer := range c.Auth.OIDC {
		names = append(names, issuer.Name)
	}
	return names
}

// HasUser reports whether a name has the form ISSUER:NAME with one of the issuers.
func (i Issuers) HasUser(name string) bool {
	issuer, rest, _ := strings.Cut(name, ":")
	return rest != "" && slices.Contains(i, issuer)
}

// CheckUser returns an error unless a name with a colon can be that of one user of an issuer. The
// error does not repeat the name, which may be NAME:PASSWORD.
func (i Issuers) CheckUser(name string) error {
	switch {
	case !i.HasUser(name):
		const text = `a user name cannot contain a colon, except as ISSUER:NAME with one of the issuers %q; for a robot or a group, run "token revoke" or "team rm-member"`
		return fmt.Errorf(text, i)
	case len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return fmt.Errorf("a user name has up to %d printable characters", maxName)
	}
	return nil
}

// LocalUsers returns the users of the password file and the accounts, by name.
func (o Operator) LocalUsers(ctx context.Context) (map[string]policy.User, error) {
	inFile, current, err := o.readLocalUsers(ctx)
	if err != nil {
		return nil, err
	}
	return current.UsersWith(inFile), nil
}

// LocalUser is like LocalUsers, but decodes only one account.
func (o Operator) LocalUser(ctx context.Context, name string) (_ policy.User, exists bool, _ error) {
	inFile, current, err := o.readLocalUsers(ctx)
	if err != nil {
		return policy.User{}, false, err
	}
	if slices.Contains(inFile, name) {
		return policy.User{Name: name}, true, nil
	}
	if a := current.Find(name); a != nil {
		return a.User(), true, nil
	}
	return policy.User{}, false, nil
}

func (o Operator) readLocalUsers(ctx context.Context) (inFile []string, current *accounts.Snapshot, err error) {
	inFile, err = o.FileUsers()
	current = new(accounts.Snapshot)
	if err == nil && o.Rules.Access.HasAccounts() {
		current, err = o.Accounts.Read(ctx)
	}
	return inFile, current, err
}

// IssuerUsers returns the sorted names of the users of issuers who have a token, or who are direct
// members of a team. The registry keeps no list of sign-ins.
func (o Operator) IssuerUsers(ctx context.Context, teams policy.TeamSource) ([]string, error) {
	if len(o.Issuers) == 0 {
		return nil, nil
	}
	names, err := o.Tokens.Owners(ctx)
	for _, t := range teams.Teams() {
		for name := range t.Members {
			names = append(names, name)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !o.Issuers.HasUser(name) })
	slices.Sort(names)
	return slices.Compact(names), err
}
