package logins

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// inventory holds the accounts, teams, and tokens of one registry.
type inventory struct {
	accounts map[string]*accounts.Account // by name
	teams    *teams.Snapshot
	tokens   []savedToken
}

type savedToken struct {
	*tokens.Token
	stored []byte
}

// decodeInventory decodes the output of tokens.Store.Save.
func decodeInventory(lines [][]byte) (_ *inventory, err error) {
	in := &inventory{accounts: make(map[string]*accounts.Account)}
	var teamLines [][]byte
	for _, line := range lines {
		switch {
		case teams.IsSaved(line):
			teamLines = append(teamLines, line)
		case accounts.IsSaved(line):
			a, err := accounts.Decode(line)
			if err != nil {
				return nil, err
			}
			in.accounts[a.Name] = a
		default:
			t, err := tokens.Decode(line)
			if err != nil {
				return nil, err
			}
			in.tokens = append(in.tokens, savedToken{t, line})
		}
	}
	in.teams, err = teams.Decode(teamLines)
	return in, err
}

func readInventory(ctx context.Context, store *tokens.Store) (*inventory, error) {
	var lines [][]byte
	err := store.Save(ctx, func(stored []byte) error {
		lines = append(lines, stored)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return decodeInventory(lines)
}

// without returns the accounts and teams that remain after some revocations.
func (in *inventory) without(isRevoked func(id string) bool) *inventory {
	rest := &inventory{accounts: make(map[string]*accounts.Account), teams: in.teams.Without(isRevoked)}
	for name, a := range in.accounts {
		if a := a.Without(isRevoked); a != nil {
			rest.accounts[name] = a
		}
	}
	return rest
}

// role returns "" unless the team exists, and has the member.
func (in *inventory) role(team, member string) policy.Role {
	if t := in.teams.Find(team); t != nil {
		return t.Members[member].Role
	}
	return ""
}

// accepts reports whether a token is unexpired, and matches the password of its account or the ID
// of its team's robot. Other owners depend on the configuration, and are not checked.
func (in *inventory) accepts(t *tokens.Token, now time.Time) bool {
	switch {
	case !t.Expires.IsZero() && !now.Before(t.Expires):
		return false
	case accounts.IsCredential(t.OwnerCredential):
		return in.accounts[t.For.Name].Credential() == t.OwnerCredential
	}
	return in.teams.Robot(t.For.Name) == t.Robot()
}

// fingerprints returns a text for each login, which is equal on two registries if that login grants
// the same on both. It omits the tokens that no longer work.
func (in *inventory) fingerprints(now time.Time) map[Login]string {
	all := make(map[Login]string)
	for name, a := range in.accounts {
		all[accountLogin(name)] = fmt.Sprintf("%s %s %q", a.ID(), a.Credential(), a.Groups())
	}
	for _, t := range in.teams.All() {
		all[teamLogin(t.Name)] = t.ID()
		for name, m := range t.Members {
			all[memberLogin(t.Name, name)] = fmt.Sprint(t.ID(), m, in.teams.Robot(name))
		}
	}
	for _, t := range in.tokens {
		if in.accepts(t.Token, now) {
			all[tokenLogin(t.Token)] = t.ID
		}
	}
	return all
}
