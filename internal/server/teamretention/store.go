package teamretention

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrChanged means that a team's rules have changed since the caller read them.
var ErrChanged = errors.New("the team's rules have changed meanwhile")

// Store reads and changes the rules of teams. It is safe for concurrent use, and any number of
// Stores may share the same storage.
type Store struct {
	images     *images.Store
	records    *store.Records
	teams      *teams.Store
	whyRefused func(policy.Action) string

	saving     ctxlock.Keyed[string] // by the team's ID
	previewing ctxlock.Keyed[string]
}

// New returns a Store. It does no I/O. whyRefused returns why the registry currently refuses an
// action to every client, or "".
func New(s *images.Store, t *teams.Store, whyRefused func(policy.Action) string) *Store {
	return &Store{images: s, records: s.Records(), teams: t, whyRefused: whyRefused}
}

// Saved holds the rules of a team. It is zero if the team has none.
type Saved struct {
	// Version changes with each save and each removal.
	Version string
	Rules   []Rule
	By      string // the user who saved the rules
	Starts  time.Time
	// Skipped is a clause that says why the stored rules are not used, or "". Rules is then empty.
	Skipped string

	compiled []policy.Retention
}

// value is an entry of db.TeamRetentionList that has not ended.
type value struct {
	format.ListEntry
	id, rules string
}

// readValues returns the values by the team's ID. It fails if a list is damaged.
func readValues(ctx context.Context, records *store.Records) (map[string][]value, error) {
	ctx = kv.AsOf(ctx, time.Now())
	view, err := revocable.TeamRetention.Read(ctx, records.List)
	if err != nil {
		return nil, err
	}
	values := make(map[string][]value)
	for _, e := range view.Current() {
		team, rest, _ := strings.Cut(e.Name, " ")
		id, rules, _ := strings.Cut(rest, " ")
		values[team] = append(values[team], value{e, id, rules})
	}
	return values, nil
}

func decode(t *teams.Team, values []value) Saved {
	if len(values) == 0 {
		return Saved{}
	}
	var ids []string
	for _, v := range values {
		ids = append(ids, v.id)
	}
	version := strings.Join(ids, ",")
	if len(values) > 1 {
		return Saved{Version: version, Skipped: "different rules were saved at the same time"}
	}
	v := values[0]
	rules, decodeErr := Decode(v.rules)
	compiled, err := compile(t.Namespace, rules)
	if decodeErr != nil || err != nil {
		return Saved{Version: version, Skipped: "this version of the registry cannot read them"}
	}
	return Saved{Version: version, Rules: rules, By: string(v.Value), Starts: v.Timestamp.Time().Add(gc.TeamDelay), compiled: compiled}
}

// Read returns the rules of a team, whether or not they apply.
func (s *Store) Read(ctx context.Context, t *teams.Team) (Saved, error) {
	values, err := readValues(ctx, s.records)
	return decode(t, values[t.ID()]), err
}

// Save replaces the given version of a team's rules, which stop at once. The new rules may be
// empty. Saving the current rules again changes nothing, so it does not postpone their start. Save
// fails with a teams.InvalidError or with ErrChanged.
func (s *Store) Save(ctx context.Context, t *teams.Team, version string, rules []Rule, by string) (Saved, error) {
	if _, err := compile(t.Namespace, rules); err != nil {
		return Saved{}, err
	}
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	unlock, err := s.saving.Lock(ctx, t.ID())
	if err != nil {
		return Saved{}, err
	}
	defer unlock()
	all, err := readValues(ctx, s.records)
	if err != nil {
		return Saved{}, err
	}
	previous := all[t.ID()]
	current := decode(t, previous)
	if len(rules) > 0 && Encode(rules) == Encode(current.Rules) {
		return current, nil
	}
	if current.Version != version {
		return Saved{}, ErrChanged
	}
	if err := checkNew(t.Namespace, rules, current.Rules); err != nil {
		return Saved{}, err
	}
	if err := s.end(ctx, t, previous); err != nil {
		return Saved{}, err
	}
	if len(rules) == 0 {
		return Saved{}, nil
	}
	entry := format.Add(fmt.Sprintf("%s %s %s", t.ID(), revocable.NewID(), Encode(rules)), s.records.Now())
	entry.Value = []byte(by)
	if len(previous) > 0 { // They have ended even on a full disk, which must not cost the new rules.
		ctx = kv.UseReserve(ctx)
	}
	if err := s.records.Append(ctx, db.TeamRetentionList, entry); err != nil {
		return Saved{}, err
	}
	return s.Read(ctx, t)
}

// Remove removes all rules of a team, even on a full disk.
func (s *Store) Remove(ctx context.Context, t *teams.Team) error {
	values, err := readValues(ctx, s.records)
	if err != nil {
		return err
	}
	return s.end(ctx, t, values[t.ID()])
}

func (s *Store) end(ctx context.Context, t *teams.Team, values []value) error {
	var names []string
	for _, v := range values {
		names = append(names, v.Name)
	}
	return revocable.TeamRetention.End(ctx, s.records, kinds.TeamRetentionChanged.Of(t.Name), names...)
}

// LeftBehind describes the rules that a leaver has saved for some teams. They are not removed,
// because they belong to the team.
func LeftBehind(ctx context.Context, records *store.Records, of []*teams.Team, isLeaver func(user string) bool) (warnings []string) {
	values, err := readValues(ctx, records)
	if err != nil {
		return []string{"the retention rules of teams could not be read, so check who has saved them"}
	}
	for _, t := range of {
		saved := decode(t, values[t.ID()])
		if len(saved.Rules) == 0 || !isLeaver(saved.By) {
			continue
		}
		var names []string
		for _, r := range saved.Rules {
			names = append(names, r.Name)
		}
		warnings = append(warnings, fmt.Sprintf("the team %s keeps the retention rules that %s has saved: %s", t.Name, saved.By, strings.Join(names, ", ")))
	}
	return warnings
}
