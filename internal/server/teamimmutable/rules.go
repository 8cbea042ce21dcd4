// Package teamimmutable adds, previews, and removes the immutability rules of teams. Package
// teamlist stores them, and package images enforces them.
//
// A rule belongs to a namespace, and ends only with its removal. It thus outlasts a suspension of
// the team, a change of the configuration, and a restore without the teams.
package teamimmutable

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

// maxRules limits the rules of a team. Concurrent additions can exceed it.
const maxRules = 10

// ErrUnknown means that a team has no rule with the requested name or ID.
var ErrUnknown = errors.New("the team has no such immutability rule")

// Rule is a stored rule.
type Rule struct {
	policy.Selection
	teamlist.Entry
	// IsUnreadable is true for a rule of a later version, which protects all of the team's tags.
	IsUnreadable bool
}

// Read returns a team's rules, oldest first. It fails if they are damaged.
func Read(ctx context.Context, s *images.Store, t *policy.Team) (rules []Rule, _ error) {
	entries, err := teamlist.Immutable.Read(ctx, s.Records())
	for _, e := range entries {
		if e.Owner == t.Namespace {
			rule := Rule{Entry: e}
			rule.IsUnreadable = !e.Decode(&rule.Selection)
			rules = append(rules, rule)
		}
	}
	return rules, err
}

// WhyClosed returns why a team cannot add rules, or "". Its existing rules apply regardless.
func WhyClosed(rules *policy.Rules, t *policy.Team) string {
	switch {
	case rules == nil || !rules.TeamImmutable:
		return "policy.teams.immutable is off"
	case !rules.Access.IsActive(t):
		return "the team is suspended"
	}
	return ""
}

// check reports whether a team already has a rule, or fails if the team cannot add it.
func check(ctx context.Context, s *images.Store, t *policy.Team, rule policy.Selection) (exists bool, _ error) {
	if why := WhyClosed(s.Rules(), t); why != "" {
		return false, teams.ConflictError(why)
	}
	if err := teams.CheckSelection("rule", t.Namespace, rule); err != nil {
		return false, err
	}
	if len(rule.Tags) == 0 {
		return false, teams.InvalidField("tags", "the rule %q names no tags; * matches all", rule.Name)
	}
	if _, err := teamlist.Encode(t.Namespace, rule); errors.Is(err, teamlist.ErrTooLong) {
		return false, teams.InvalidError("the rule has too many patterns; split it")
	}
	if len(rule.Except) == 0 {
		rule.Except = nil // as it is stored
	}
	rules, err := Read(ctx, s, t)
	switch {
	case err != nil:
		return false, err
	case slices.ContainsFunc(rules, func(other Rule) bool { return reflect.DeepEqual(other.Selection, rule) }):
		return true, nil
	case slices.ContainsFunc(rules, func(other Rule) bool { return other.Name == rule.Name }):
		return false, teams.InvalidField("name", "the team has another rule with the name %q; add this one under a new name, and then remove the other", rule.Name)
	case len(rules) >= maxRules:
		return false, teams.InvalidError(fmt.Sprintf("a team has at most %d immutability rules", maxRules))
	}
	return false, teams.CheckNewSelection("rule", t.Namespace, rule)
}

// Add adds a rule, unless the team already has exactly that rule. It fails with
// a teams.InvalidError or a teams.ConflictError.
func Add(ctx context.Context, s *images.Store, t *policy.Team, rule policy.Selection, by string) (existed bool, _ error) {
	existed, err := check(ctx, s, t, rule)
	if err != nil {
		return false, err
	}
	if !existed {
		if _, err := teamlist.Immutable.Add(ctx, s.Records(), t.Namespace, rule, by); err != nil {
			return false, err
		}
	}
	return existed, s.ReadTeamRules(ctx)
}

// Remove removes the rule with an ID, or all rules with a name, and returns them. It fails with
// ErrUnknown.
func Remove(ctx context.Context, s *images.Store, t *policy.Team, nameOrID string) ([]Rule, error) {
	rules, err := Read(ctx, s, t)
	if err != nil {
		return nil, err
	}
	rules = slices.DeleteFunc(rules, func(r Rule) bool { return r.Name != nameOrID && r.ID != nameOrID })
	if len(rules) == 0 {
		return nil, ErrUnknown
	}
	for _, r := range rules {
		if err := teamlist.Immutable.End(ctx, s.Records(), r.Entry, kinds.TeamRuleRemoved.Of(t.Name+" "+r.ID)); err != nil {
			return nil, err
		}
	}
	return rules, s.ReadTeamRules(ctx)
}

// CheckRemovable fails with a teams.ConflictError if a team has rules, which nobody could remove
// without the team.
func CheckRemovable(ctx context.Context, s *images.Store, t *policy.Team) error {
	rules, err := Read(ctx, s, t)
	if err != nil {
		return err
	}
	if len(rules) > 0 {
		return teams.ConflictError(`the team has immutability rules; remove them first, on its page or with "team immutable rm"`)
	}
	return nil
}
