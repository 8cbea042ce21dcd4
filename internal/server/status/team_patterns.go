package status

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

var namespaceRepeated = problem.Define("team-namespace-repeated", problem.Notice)

// teamPatternNotices reports the stored rules and webhooks that teams.CheckNewSelection would
// refuse. It ignores errors, because other checks report damage and an unavailable storage.
func (m *Monitor) teamPatternNotices(ctx context.Context) ([]problem.Problem, error) {
	rules := m.registry.Images.Rules()
	if rules == nil || !rules.Access.HasTeams() {
		return nil, nil
	}
	repeats := func(namespace string, complete []string) bool {
		return slices.Contains(complete, namespace+"/"+namespace)
	}
	var found []string
	if protections := rules.OfTeams(); protections != nil {
		for namespace, immutable := range protections.ByNamespace {
			for _, rule := range immutable {
				if repeats(namespace, rule.Repositories) {
					found = append(found, "the immutability rule "+rule.Name)
				}
			}
		}
	}
	retention, _ := teamretention.Stored(ctx, m.registry.Records)
	for _, own := range retention {
		for _, rule := range own.Rules {
			if repeats(own.Team.Namespace, rule.Repositories) {
				found = append(found, fmt.Sprintf("the retention rule %s of team %s", rule.Name, own.Team.Name))
			}
		}
	}
	hooks, _ := teamhooks.Stored(ctx, m.registry.Tokens.Teams())
	for _, h := range hooks {
		if teams.NamesNamespace(h.Team.Namespace, h.Repositories) {
			found = append(found, fmt.Sprintf("the webhook %s of team %s", h.Name, h.Team.Name))
		}
	}
	if len(found) == 0 {
		return nil, nil
	}
	slices.Sort(found)
	return []problem.Problem{namespaceRepeated.New("These settings name their team's namespace as a repository, which selects only NAMESPACE/NAMESPACE: "+problem.Examples(found),
		"To select the whole namespace, add each setting again without repositories, and remove the old one.")}, nil
}
