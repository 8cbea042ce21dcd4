// Package teamhooks adds and removes the webhooks of teams, and decides which of them run. Package
// teamlist stores them, and package webhook sends their events.
package teamhooks

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// maxHooks limits the webhooks of a team. Concurrent additions can exceed it.
	maxHooks = 5
	// syncInterval is how long a change on another machine can go unnoticed.
	syncInterval = 5 * time.Second
)

// ErrUnknown means that a team has no webhook with the requested name or ID.
var ErrUnknown = errors.New("the team has no such webhook")

// Hook is a stored webhook.
type Hook struct {
	Definition
	teamlist.Entry
	isUnreadable bool
}

// Store manages the webhooks of teams. It is safe for concurrent use, and any number of Stores may
// share the same storage.
type Store struct {
	teams     *teams.Store
	rules     func() *policy.Rules
	notifier  *webhook.Notifier
	index     *teamlist.Index
	syncing   ctxlock.Mutex
	hasSynced atomic.Bool
}

// New returns a Store whose webhooks run in notifier. It does no I/O.
func New(t *teams.Store, rules func() *policy.Rules, notifier *webhook.Notifier) *Store {
	return &Store{teams: t, rules: rules, notifier: notifier, index: teamlist.Webhooks.NewIndex(t.Records()), syncing: ctxlock.New()}
}

// Notifier returns the sender, which knows the deliveries.
func (s *Store) Notifier() *webhook.Notifier { return s.notifier }

// WhyClosed returns why a team can currently have no webhooks, or "".
func (s *Store) WhyClosed(t *policy.Team) string { return whyClosed(s.rules(), t) }

// WhyStopped returns why a webhook currently sends nothing, or "".
func (s *Store) WhyStopped(t *teams.Team, h *Hook) string { return Owned{h, t}.WhyStopped(s.rules()) }

func decode(t *teams.Team, entries []teamlist.Entry) (hooks []*Hook) {
	for _, e := range entries {
		if e.Owner == t.ID() {
			h := &Hook{Entry: e}
			h.isUnreadable = !e.Decode(&h.Definition) || h.check(t.Namespace) != nil
			hooks = append(hooks, h)
		}
	}
	return hooks
}

// Read returns a team's webhooks, oldest first, whether or not they run.
func (s *Store) Read(ctx context.Context, t *teams.Team) ([]*Hook, error) {
	entries, err := s.index.Read(ctx, t.ID())
	return decode(t, entries), err
}

// Add adds a webhook with a new secret. It fails with a teams.InvalidError or a
// teams.ConflictError.
func (s *Store) Add(ctx context.Context, t *teams.Team, d Definition, by string) (*Hook, error) {
	if why := s.WhyClosed(t.Team); why != "" {
		return nil, teams.ConflictError(why)
	}
	if err := d.check(t.Namespace); err != nil {
		return nil, err
	}
	if err := teams.CheckNewSelection("webhook", t.Namespace, d.selection()); err != nil {
		return nil, err
	}
	if allowed := s.rules().TeamWebhooks; !allowed.Allow(d.URL) {
		return nil, teams.InvalidField("url", "the URL must have no login, and begin with an address that policy.teams.webhooks lists: %s", strings.Join(allowed, ", "))
	}
	if strings.Contains(d.URL, " ") { // In a query, net/http would send it as it is.
		return nil, teams.InvalidField("url", "the URL has a space; write %%20 instead")
	}
	hooks, err := s.Read(ctx, t)
	switch {
	case err != nil:
		return nil, err
	case slices.ContainsFunc(hooks, func(other *Hook) bool { return other.Name == d.Name }):
		return nil, teams.InvalidField("name", "the team already has a webhook with the name %q", d.Name)
	case len(hooks) >= maxHooks:
		return nil, teams.InvalidError(fmt.Sprintf("a team has at most %d webhooks", maxHooks))
	}
	d.Secret = config.NewWebhookSecret()
	e, err := teamlist.Webhooks.Add(ctx, s.teams.Records(), t.ID(), d, by)
	if errors.Is(err, teamlist.ErrTooLong) {
		return nil, teams.InvalidError("the URL, the header, and the patterns are too long together")
	}
	if err != nil {
		return nil, err
	}
	added := &Hook{Definition: d, Entry: e}
	_ = s.start(ctx, Owned{added, t}) // The caller must get the secret, and the next round starts the webhook.
	return added, nil
}

// start starts a new webhook without reading the others.
func (s *Store) start(ctx context.Context, h Owned) error {
	if err := s.syncing.LockContext(ctx); err != nil { // A Sync in progress could miss it, and stop it.
		return err
	}
	defer s.syncing.Unlock()
	if err := s.teams.Records().CheckNotSuspended(ctx); err != nil {
		return err
	}
	s.notifier.AddTeamHook(s.running(h))
	return nil
}

func (s *Store) running(h Owned) webhook.TeamHook {
	// A reload can stop the webhook before the next round.
	return h.running(func() bool { return h.WhyStopped(s.rules()) == "" })
}

// find returns the webhook with an ID, or all webhooks with a name. It fails with ErrUnknown.
func (s *Store) find(ctx context.Context, t *teams.Team, nameOrID string) ([]*Hook, error) {
	hooks, err := s.Read(ctx, t)
	if err != nil {
		return nil, err
	}
	hooks = slices.DeleteFunc(hooks, func(h *Hook) bool { return h.Name != nameOrID && h.ID != nameOrID })
	if len(hooks) == 0 {
		return nil, ErrUnknown
	}
	return hooks, nil
}

// Remove removes the webhook with an ID, or all webhooks with a name, and returns them. It fails
// with ErrUnknown.
func (s *Store) Remove(ctx context.Context, t *teams.Team, nameOrID string) ([]*Hook, error) {
	hooks, err := s.find(ctx, t, nameOrID)
	if err != nil {
		return nil, err
	}
	if err := s.end(ctx, t, hooks); err != nil {
		return nil, err
	}
	return hooks, s.Sync(ctx)
}

// RemoveAll removes the webhooks of a removed team, whose secrets would otherwise stay in every
// export.
func (s *Store) RemoveAll(ctx context.Context, t *teams.Team) error {
	hooks, err := s.Read(ctx, t)
	if err != nil {
		return err
	}
	if err := s.end(ctx, t, hooks); err != nil {
		return err
	}
	return s.Sync(ctx)
}

func (s *Store) end(ctx context.Context, t *teams.Team, hooks []*Hook) error {
	for _, h := range hooks {
		if err := teamlist.Webhooks.End(ctx, s.teams.Records(), h.Entry, kinds.TeamWebhookRemoved.Of(t.Name+" "+h.ID)); err != nil {
			return err
		}
	}
	return nil
}

// Test sends a test event. It fails with ErrUnknown or a teams.ConflictError.
func (s *Store) Test(r *http.Request, t *teams.Team, nameOrID, user string) (webhook.Delivery, error) {
	hooks, err := s.find(r.Context(), t, nameOrID)
	if err != nil {
		return webhook.Delivery{}, err
	}
	if why := s.WhyStopped(t, hooks[0]); why != "" {
		return webhook.Delivery{}, teams.ConflictError(why)
	}
	if err := s.Sync(r.Context()); err != nil { // Another machine may just have added it.
		return webhook.Delivery{}, err
	}
	d, wasSent := s.notifier.Test(r, hooks[0].ID, user)
	if !wasSent {
		return d, teams.ConflictError("the webhook was just removed, or is busy with another test")
	}
	return d, nil
}

// Run calls Sync regularly, until ctx ends.
func (s *Store) Run(ctx context.Context) {
	for range loop.Every(ctx, syncInterval) {
		attempt, cancel := context.WithTimeout(ctx, 2*syncInterval)
		_ = s.Sync(attempt) // The status reports an unavailable or damaged storage.
		cancel()
	}
}

// Sync starts and stops webhooks to match the storage. Damage stops all of them, because a removal
// may be lost. After any other error, the same webhooks keep running.
func (s *Store) Sync(ctx context.Context) error {
	if err := s.syncing.LockContext(ctx); err != nil {
		return err
	}
	defer s.syncing.Unlock()
	running, isStored, err := s.readRunning(ctx)
	switch {
	case kv.IsDamage(err):
		s.notifier.StopTeamHooks()
	case err != nil:
		return err
	default:
		s.notifier.SetTeamHooks(running, isStored)
	}
	s.hasSynced.Store(true)
	return err
}

// SyncOnce calls Sync, unless that has already reached the storage.
func (s *Store) SyncOnce(timeout time.Duration) {
	if s.hasSynced.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = s.Sync(ctx) // Run tries again.
}

func (s *Store) readRunning(ctx context.Context) (running []webhook.TeamHook, isStored func(id string) bool, _ error) {
	if len(s.rules().TeamWebhooks) == 0 {
		return nil, func(string) bool { return true }, nil
	}
	stored, err := Stored(ctx, s.teams)
	if err != nil {
		return nil, nil, err
	}
	if err := s.teams.Records().CheckNotSuspended(ctx); err != nil {
		return nil, nil, err
	}
	ids := make(map[string]bool)
	for _, h := range stored {
		ids[h.ID] = true
		if h.WhyStopped(s.rules()) == "" && !s.teams.IsWithheld(h.ID) {
			running = append(running, s.running(h))
		}
	}
	return running, func(id string) bool { return ids[id] }, nil
}

// LeftBehind describes the webhooks that a leaver has added to some teams. They are not removed,
// because they belong to the team.
func LeftBehind(ctx context.Context, records *store.Records, of []*teams.Team, isLeaver func(user string) bool) (warnings []string) {
	entries, err := teamlist.Webhooks.Read(ctx, records)
	if err != nil {
		return []string{"the webhooks of teams could not be read, so check who has added them"}
	}
	entries = slices.DeleteFunc(entries, func(e teamlist.Entry) bool { return !isLeaver(e.By) })
	for _, t := range of {
		for _, h := range decode(t, entries) {
			warnings = append(warnings, fmt.Sprintf("the team %s keeps the webhook %q to %s, which %s has added", t.Name, h.Name, h.Origin(), h.By))
		}
	}
	return warnings
}
