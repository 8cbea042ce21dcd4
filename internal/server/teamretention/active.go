package teamretention

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var rulesSkipped = problem.Define("team-retention-skipped", problem.Warning)

// isOn reports whether the configuration lets teams have rules.
func (s *Store) isOn() bool {
	rules := s.images.Rules()
	return rules != nil && rules.TeamRetention
}

// WhyStopped returns why a team's rules may currently delete nothing, or "". It does no I/O.
func (s *Store) WhyStopped(t *policy.Team) string {
	switch {
	case !s.isOn():
		return "policy.teams.retention is off"
	case !s.images.Rules().Access.IsActive(t):
		return "the team is suspended"
	}
	return s.whyRefused(policy.Delete)
}

// readAll returns the teams, and the values by the team's ID. It returns no teams during damage or
// a suspension, which the status reports elsewhere.
func (s *Store) readAll(ctx context.Context) (*teams.Snapshot, map[string][]value, error) {
	var current *teams.Snapshot
	values, err := readValues(ctx, s.records)
	if err == nil {
		current, err = s.teams.Read(ctx)
	}
	if err == nil {
		err = s.records.CheckNotSuspended(ctx)
	}
	if kv.IsDamage(err) {
		return new(teams.Snapshot), nil, nil
	}
	return current, values, err
}

// Active returns the rules that apply now. It implements gc.Options.TeamRules.
func (s *Store) Active(ctx context.Context) (active []*gc.TeamRules, _ error) {
	current, values, err := s.readAll(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range current.All() {
		saved := decode(t, values[t.ID()])
		if !s.applies(t, saved) {
			continue
		}
		isCurrent := func(ctx context.Context) (bool, error) { return s.isCurrent(ctx, t.Name, saved.Version) }
		active = append(active, &gc.TeamRules{Team: t.Team, Rules: saved.compiled, IsCurrent: isCurrent})
	}
	return active, nil
}

func (s *Store) applies(t *teams.Team, saved Saved) bool {
	hasStarted := !s.images.Now().Before(saved.Starts)
	return len(saved.Rules) > 0 && hasStarted && !s.teams.IsWithheld(saved.Version) && s.WhyStopped(t.Team) == ""
}

func (s *Store) isCurrent(ctx context.Context, team, version string) (bool, error) {
	current, values, err := s.readAll(ctx)
	if err != nil {
		return false, err
	}
	t := current.Find(team)
	if t == nil {
		return false, nil
	}
	saved := decode(t, values[t.ID()])
	return saved.Version == version && s.applies(t, saved), nil
}

// Problems reports the active teams whose rules are contested or unreadable.
func (s *Store) Problems(ctx context.Context) ([]problem.Problem, error) {
	if !s.isOn() {
		return nil, nil
	}
	current, values, err := s.readAll(ctx)
	if err != nil {
		return nil, err
	}
	var skipped []string
	for _, t := range current.All() {
		if why := decode(t, values[t.ID()]).Skipped; why != "" && s.images.Rules().Access.IsActive(t.Team) {
			skipped = append(skipped, fmt.Sprintf("%s (%s)", t.Name, why))
		}
	}
	if len(skipped) == 0 {
		return nil, nil
	}
	return []problem.Problem{rulesSkipped.New("The retention rules of these teams delete nothing: "+problem.Examples(skipped),
		`Save each team's rules again, on its page or with "team retention set", or remove them with "team retention rm --all".`)}, nil
}
