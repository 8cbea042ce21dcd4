package config

import (
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

const (
	teamsKey      = "policy.teams"
	teamPrefixKey = teamsKey + ".prefix"
)

// Teams turns on teams, which are stored in the registry with their members.
type Teams struct {
	Prefix string // the team NAME owns PREFIX/NAME, and all repositories below it
	// Retention lets each team store retention rules for its namespace.
	Retention bool `json:",omitempty"`
}

// addTeams validates policy.teams against the access rules, and adds it to them.
func (k *rulesChecker) addTeams(access *policy.Access) {
	c := k.config
	if c.Policy.Teams == nil {
		return
	}
	prefix := c.Policy.Teams.Prefix
	switch {
	case prefix == "":
		k.missing(teamPrefixKey, "; give the first part of the teams' repository names, such as teams")
		return
	case !policy.IsQuotaPrefix(prefix) || policy.IsHome(prefix):
		k.bad(teamPrefixKey, prefix, "the first part of repository names, such as teams, without wildcards")
		return
	case c.Proxy.RemoteURL != "":
		k.refuse(teamsKey, "cannot be combined with proxy, which mirrors every repository; use the section mirror instead")
	}
	access.TeamPrefix = prefix
	isOverlappingHome := func(pattern string) bool { return policy.IsHome(pattern) && access.ReachesTeams(pattern) }
	for _, rule := range access.Rules {
		if slices.ContainsFunc(rule.Repositories, isOverlappingHome) {
			k.refuse(teamPrefixKey, fmt.Sprintf("overlaps with the homes of the rule %q; give each its own prefix", rule.Name))
		}
	}
	for _, mirrored := range c.Mirror.Registries {
		if access.ReachesTeams(mirrored.Name) {
			k.refuse(teamPrefixKey, fmt.Sprintf("overlaps with the mirror of %s; choose another prefix", mirrored.Name))
		}
	}
}

// teamRisks names the settings that undermine teams.
func (s *Settings) teamRisks() (risks []string) {
	access := s.Policy.Access
	if !access.HasTeams() {
		return nil
	}
	for _, rule := range access.RulesOpening(access.TeamPrefix) {
		const text = "the rule %q opens repositories below %s/ to users outside their teams; to keep teams apart, limit it to other repositories"
		risks = append(risks, fmt.Sprintf(text, rule, access.TeamPrefix))
	}
	if len(s.Config.Follow) > 0 {
		risks = append(risks, "follow copies neither teams nor the tokens of their robots; add rules in policy.access for those who need this site after a failover")
	}
	return risks
}
