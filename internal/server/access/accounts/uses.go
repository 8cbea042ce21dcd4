package accounts

import (
	"context"
	"log/slog"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// RecordUse stores today as the day of last use of the account with the given Origin.
func (s *Store) RecordUse(origin string, log *slog.Logger) { s.uses.Record(origin, time.Now(), log) }

// AddUsage completes the profiles of accounts with their last use and their pending invitation.
func (s *Store) AddUsage(ctx context.Context, profiles []policy.Profile) error {
	current, err := s.Read(ctx)
	if err != nil {
		return err
	}
	lastUse, err := s.uses.Read(ctx)
	if err != nil {
		return err
	}
	for i := range profiles {
		p := &profiles[i]
		a := current.Find(p.Name)
		if !p.IsAccount || a == nil {
			continue
		}
		p.Used = lastUse(a.Origin())
		if until := a.InvitedUntil(); until.After(time.Now()) {
			p.InvitedUntil = until.UTC()
		}
	}
	return nil
}

// PruneUses forgets the last use of removed accounts, unless it was stored after before.
func (s *Store) PruneUses(ctx context.Context, before time.Time) error {
	current, err := s.Read(ctx)
	if err != nil {
		return err
	}
	origins := make(map[string]bool)
	for _, a := range current.All() {
		origins[a.Origin()] = true
	}
	return s.uses.Prune(ctx, func(origin string) bool { return origins[origin] }, before)
}
