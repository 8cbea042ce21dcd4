package tokens

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

// Tally restores what Store.Save has saved, and counts each kind. It is not safe for concurrent
// use.
type Tally struct {
	Tokens, Accounts, Teams int

	store     *Store
	seenTeams map[string]bool // A large team is saved in several parts.
}

// NewTally returns a Tally that restores into s.
func NewTally(s *Store) *Tally { return &Tally{store: s, seenTeams: make(map[string]bool)} }

// Restore is like Store.Restore.
func (t *Tally) Restore(ctx context.Context, stored []byte) (restored bool, err error) {
	restored, err = t.store.Restore(ctx, stored)
	switch {
	case !restored:
	case teams.IsSaved(stored):
		t.seenTeams[teams.SavedName(stored)] = true
		t.Teams = len(t.seenTeams)
	case accounts.IsSaved(stored):
		t.Accounts++
	default:
		t.Tokens++
	}
	return restored, err
}
