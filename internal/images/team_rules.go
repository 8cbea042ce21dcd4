package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// teamRulesInterval is the pause between two reads of the teams' immutability rules.
	teamRulesInterval = 5 * time.Second
	// maxTeamRulesAge is the age at which a writer reads them itself, as after an outage.
	maxTeamRulesAge = 9 * time.Second
)

// unreadableRules names the rule that takes the place of a team's unreadable rules.
const unreadableRules = "the team's rules are unreadable; see status"

// teamRules tracks the reads of the teams' immutability rules.
type teamRules struct {
	reading ctxlock.Mutex
	// began is when the last successful read began. It is nil in a Store that ignores these rules.
	began atomic.Pointer[time.Time]
}

// WatchTeamRules keeps the teams' immutability rules merged into Rules, until stop is called.
func (s *Store) WatchTeamRules() (stop func()) {
	s.teamRules.began.CompareAndSwap(nil, new(time.Time))
	return loop.Start(context.Background(), func(ctx context.Context) {
		for range loop.NowAndEvery(ctx, teamRulesInterval) {
			attempt, cancel := context.WithTimeout(ctx, maxTeamRulesAge)
			_ = s.ReadTeamRules(attempt) // Writers try again, and report the error.
			cancel()
		}
	})
}

// ReadTeamRules merges the teams' current immutability rules into Rules. If they are damaged, it
// makes all tags of teams immutable instead.
func (s *Store) ReadTeamRules(ctx context.Context) error {
	s.teamRules.began.CompareAndSwap(nil, new(time.Time))
	called := s.Now()
	if err := s.teamRules.reading.LockContext(ctx); err != nil {
		return err
	}
	defer s.teamRules.reading.Unlock()
	began := s.Now()
	if last := *s.teamRules.began.Load(); last.After(called) && !last.After(began) {
		return nil // Another caller has read them meanwhile.
	}
	protections, err := s.readProtections(kv.AsOf(ctx, time.Now()))
	if err != nil {
		return fmt.Errorf("cannot read the immutability rules of teams: %w", err)
	}
	if !reflect.DeepEqual(protections, s.Rules().OfTeams()) {
		s.db.SetTeamRules(protections)
	}
	s.teamRules.began.Store(&began)
	return nil
}

// RequireTeamRules must precede a change of tags. It reads the teams' rules if they are outdated,
// or if the repository was followed or promoted since.
func (s *Store) RequireTeamRules(ctx context.Context, repository string, isFollowed bool) error {
	known := s.Rules().OfTeams()
	hasNewOwner := known.Reaches(repository) && known.Followed[repository] != isFollowed
	if hasNewOwner && s.teamRules.began.Load() != nil {
		return s.ReadTeamRules(ctx)
	}
	return s.requireRecentTeamRules(ctx)
}

// requireRecentTeamRules reads the teams' rules if they are outdated.
func (s *Store) requireRecentTeamRules(ctx context.Context) error {
	if began := s.teamRules.began.Load(); began != nil && s.Now().Sub(*began).Abs() > maxTeamRulesAge {
		return s.ReadTeamRules(ctx)
	}
	return nil
}

// readProtections returns nil if no team has rules.
func (s *Store) readProtections(ctx context.Context) (*policy.TeamProtections, error) {
	entries, isDamaged, err := teamlist.Immutable.Salvage(ctx, s.records)
	if err != nil && !kv.IsUnreadable(err) {
		return nil, err
	}
	mayLackRules := isDamaged || err != nil
	rules := s.Rules()
	areInUse := len(entries) > 0 || (rules != nil && rules.TeamImmutable)
	if areInUse && !mayLackRules {
		if mayLackRules, err = s.mayHaveLostEntries(ctx); err != nil {
			return nil, err
		}
	}

	p := &policy.TeamProtections{ByNamespace: make(map[string][]policy.Immutable)}
	var locked []string
	for _, e := range entries {
		var rule policy.Selection
		if e.Decode(&rule) {
			p.ByNamespace[e.Owner] = append(p.ByNamespace[e.Owner], rule.Immutable(e.Owner))
		} else {
			locked = append(locked, e.Owner)
		}
	}
	if mayLackRules {
		namespaces, err := s.teamNamespaces(ctx, entries)
		if err != nil {
			return nil, err
		}
		locked = append(locked, namespaces...)
	}
	for _, namespace := range locked {
		all := policy.Immutable{Name: unreadableRules, Repositories: policy.Patterns{namespace + "/**"}, Tags: policy.Patterns{"*"}}
		p.ByNamespace[namespace] = append(p.ByNamespace[namespace], all)
	}
	if len(p.ByNamespace) == 0 {
		return nil, nil
	}
	p.Followed, err = s.followedAmong(ctx, p.Reaches)
	return p, err
}

// mayHaveLostEntries reports whether even a list that looks intact may lack entries.
func (s *Store) mayHaveLostEntries(ctx context.Context) (bool, error) {
	var gaps store.Gaps // The caller's own would hide the loss.
	if err := s.records.CheckComplete(gaps.Tolerate(ctx)); err != nil {
		return false, err
	}
	err := s.records.CheckNotSuspended(ctx)
	if errors.Is(err, store.ErrSuspended) {
		return true, nil
	}
	return !gaps.LostAt().IsZero(), err
}

// teamNamespaces returns every namespace that a lost rule may have protected. It uses all sources,
// because a command may have no configuration, and the teams may be damaged too.
func (s *Store) teamNamespaces(ctx context.Context, readable []teamlist.Entry) (namespaces []string, _ error) {
	for _, e := range readable {
		namespaces = append(namespaces, e.Owner)
	}
	if rules := s.Rules(); rules != nil && rules.Access.HasTeams() {
		namespaces = slices.Concat(namespaces, []string{rules.Access.TeamPrefix}, rules.Access.OfferedNamespaces())
	}
	teams, err := s.salvageIfReadable(ctx, db.TeamsList)
	if err != nil {
		return nil, err
	}
	for e := range teams.All() {
		var root struct{ Namespace string } // Package teams defines the entries.
		if json.Unmarshal(e.Value, &root) == nil && root.Namespace != "" {
			namespaces = append(namespaces, root.Namespace)
		}
	}
	return namespaces, nil
}

// followedAmong returns those of the selected repositories that are known to be followed.
func (s *Store) followedAmong(ctx context.Context, isSelected func(repository string) bool) (map[string]bool, error) {
	list, err := s.salvageIfReadable(ctx, db.FollowedList)
	if err != nil {
		return nil, err
	}
	var candidates []string
	for e := range list.All() {
		if isSelected(e.Name) {
			candidates = append(candidates, e.Name)
		}
	}
	followed := make(map[string]bool)
	err = s.eachRecord(ctx, candidates, db.OwnerKey, func(name string, rec *format.Record) error {
		if o, err := parseOwner(rec); err == nil && o.Followed() {
			followed[name] = true
		}
		return nil
	})
	if kv.IsUnreadable(err) {
		return followed, nil
	}
	return followed, err
}

// salvageIfReadable returns an empty list in place of an unreadable one, so that damage in one
// place does not stop the writers of all repositories.
func (s *Store) salvageIfReadable(ctx context.Context, name string) (*store.List, error) {
	list, err := s.records.SalvageList(ctx, name)
	if kv.IsUnreadable(err) {
		return store.NewList(name), nil
	}
	return list, err
}
