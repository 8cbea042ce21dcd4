package tokens

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// expiredRetention is how long an expired token is still listed, so that its owner can see why
	// the token stopped working.
	expiredRetention = 7 * 24 * time.Hour
	// cleanupInterval is how often a registry removes expired tokens.
	cleanupInterval = time.Hour
	// cleanupTimeout limits the duration of one cleanup. The next cleanup continues the work.
	cleanupTimeout = 10 * time.Minute
)

// pastRetention reports whether a token expired so long ago that it is kept only while a client
// needs it.
func (t *Token) pastRetention(now time.Time) bool {
	return !t.Expires.IsZero() && now.Sub(t.Expires) >= expiredRetention
}

// awaitsSignIn reports whether a token is kept for its owner's next sign-in. e is its entry in
// tokensList. A backup has no sign-ins, so a restored token seems to have expired at its creation.
func (s *Store) awaitsSignIn(t *Token, e format.ListEntry) bool {
	return t.SignIn && !s.hasExpired(e.Size) && s.opt.Now().Sub(e.Timestamp.Time()) < SignInLifetime
}

// cleanup limits how often expired tokens are removed.
type cleanup struct {
	mu       sync.Mutex
	last     time.Time
	isPaused func(context.Context) bool // may be nil
}

// PauseCleanupWhile keeps expired tokens while isPaused returns true, because the clock may then be
// wrong. Call it before using the Store.
func (s *Store) PauseCleanupWhile(isPaused func(context.Context) bool) { s.cleanup.isPaused = isPaused }

// scheduleCleanup removes expired tokens in the background, at most once per cleanupInterval. It is
// called only when a token is created or copied from another registry. No timer is needed, because
// expired tokens can pile up only while new tokens are being added.
func (s *Store) scheduleCleanup() {
	t, now := &s.cleanup, s.opt.Now()
	t.mu.Lock()
	due := !s.opt.ReadOnly && now.Sub(t.last) >= cleanupInterval
	if due {
		t.last = now
	}
	t.mu.Unlock()
	if !due {
		return
	}
	s.records.Background(cleanupTimeout, func(ctx context.Context) {
		if err := s.removeExpired(ctx); err != nil {
			s.opt.Logger.Warn("cannot remove expired tokens; will try again", "error", err)
		}
	})
}

// removeExpired removes the tokens that expired at least expiredRetention ago, unless the
// status still reports them. It revokes the tokens of removed users. It also drops obsolete list
// entries, such as those of tokens that do not exist.
func (s *Store) removeExpired(ctx context.Context) error {
	if s.cleanup.isPaused != nil && s.cleanup.isPaused(ctx) {
		return nil
	}
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return err
	}
	reported, err := s.ExpiredInUse(ctx)
	if err != nil && !errors.Is(err, errUnreadable) {
		return err
	}
	now := s.opt.Now()
	for e := range list.All() {
		s.revokeIfOwnerRemoved(ctx, e.Name, string(e.Value), e.Timestamp.Time())
		end := time.Unix(int64(e.Size), 0)
		if e.Size > 0 && now.Sub(end) < expiredRetention || now.Sub(e.Timestamp.Time()) < cleanupInterval {
			continue
		}
		t, err := s.read(ctx, e.Name)
		switch {
		case errors.Is(err, errUnreadable):
			err = nil // Keep the token, because a newer version of the program may be able to read it.
		case err != nil:
		case t == nil:
			err = s.unlistMissing(ctx, e.Name)
		case slices.ContainsFunc(reported, func(r Token) bool { return r.ID == e.Name }):
		case t.pastRetention(now) && !s.awaitsSignIn(&t.Token, e):
			_, err = s.remove(ctx, e.Name)
		}
		if err != nil {
			return err
		}
	}
	if err := s.removeExpiredRevocations(ctx); err != nil {
		return err
	}
	if users := s.opt.Users; users != nil && users.Rules().HasAccounts() {
		_ = users.Accounts.PruneUses(ctx, now.Add(-cleanupInterval)) // Obsolete entries are harmless.
	}
	return s.uses.Prune(ctx, list.Has, now.Add(-cleanupInterval))
}

// unlistMissing drops the list entry of a token whose creation or revocation was interrupted.
func (s *Store) unlistMissing(ctx context.Context, id string) error {
	rec, err := s.records.Read(ctx, tokenPrefix+id)
	if err != nil {
		return err
	}
	if mayExist(rec) {
		return nil
	}
	return s.records.Append(ctx, tokensList, format.Drop(id, s.records.Now()))
}
