package config

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

const (
	teamsKey          = "policy.teams"
	teamPrefixKey     = teamsKey + ".prefix"
	teamNamespacesKey = teamsKey + ".namespaces"
)

// Teams turns on teams, which are stored in the registry with their members.
type Teams struct {
	Prefix string // the team NAME owns PREFIX/NAME, and all repositories below it
	// Retention lets each team store retention rules for its namespace.
	Retention bool `json:",omitempty"`
	// Immutable lets each team add immutability rules for its namespace.
	Immutable bool `json:",omitempty"`
	// Webhooks are the origins to which teams may add webhooks.
	Webhooks []string `is:"origins" json:",omitempty"`
	// Namespaces are offered to the teams that their last components name, instead of PREFIX/NAME.
	Namespaces []string `is:"words" json:",omitempty"`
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
	if owner := k.otherOwner(access, prefix); owner != "" {
		k.refuse(teamPrefixKey, fmt.Sprintf("overlaps with %s; give each its own prefix", owner))
	}
	k.addOfferedNamespaces(access)
}

// checkOverridingRules reports the rules under which no team can be created. The registry still
// starts, because existing teams may rely on it.
func (k *rulesChecker) checkOverridingRules(access *policy.Access) {
	if !access.HasTeams() {
		return
	}
	overridden := make(map[string][]string) // namespaces by the name of the rule
	for _, namespace := range slices.Concat([]string{access.TeamPrefix}, access.OfferedNamespaces()) {
		for _, rule := range access.RulesOverriding(namespace) {
			overridden[rule] = append(overridden[rule], namespace)
		}
	}
	for i, rule := range access.Rules {
		if namespaces := overridden[rule.Name]; len(namespaces) > 0 {
			text := fmt.Sprintf("every login may push or delete in the teams' repositories below %s; %s", firstFew(namespaces), policy.OverridingAdvice(namespaces[0]))
			k.tolerate(fmt.Sprintf("policy.access[%d].repositories", i), text)
		}
	}
}

// otherOwner describes the homes or the mirror that a namespace overlaps, or returns "".
func (k *rulesChecker) otherOwner(access *policy.Access, namespace string) string {
	isOverlappingHome := func(pattern string) bool { return policy.IsHome(pattern) && policy.MayReach(pattern, namespace) }
	for _, rule := range access.Rules {
		if slices.ContainsFunc(rule.Repositories, isOverlappingHome) {
			return fmt.Sprintf("the homes of the rule %q", rule.Name)
		}
	}
	for _, mirrored := range k.config.Mirror.Registries {
		if policy.MayReach(mirrored.Name, namespace) {
			return "the mirror of " + mirrored.Name
		}
	}
	return ""
}

func (k *rulesChecker) addOfferedNamespaces(access *policy.Access) {
	// Sorting puts each namespace before those below it.
	for _, namespace := range slices.Sorted(slices.Values(k.config.Policy.Teams.Namespaces)) {
		if why := k.whyNotOffered(access, namespace); why != "" {
			k.refuse(teamNamespacesKey, fmt.Sprintf("bad value %q: %s", namespace, why))
			continue
		}
		if access.TeamNamespaces == nil {
			access.TeamNamespaces = make(map[string]string)
		}
		access.TeamNamespaces[path.Base(namespace)] = namespace
	}
}

// whyNotOffered returns "" if a namespace can be offered beside those that access already has.
func (k *rulesChecker) whyNotOffered(access *policy.Access, namespace string) string {
	name := path.Base(namespace)
	if !policy.IsNamespace(namespace) {
		return "write the first part of repository names, such as payments or legacy/etl, without wildcards"
	}
	if right := k.withoutHost(namespace); right != namespace {
		return "no repository here has this name; write " + right
	}
	if err := policy.CheckTeamName(name); err != nil {
		return "its last component names the team, and " + err.Error()
	}
	if other, ok := access.TeamNamespaces[name]; ok {
		return fmt.Sprintf("the team %s would also own %s; list only one of them", name, other)
	}
	if policy.MayReach(access.TeamPrefix, namespace) {
		return fmt.Sprintf("it overlaps with the prefix %s; list only namespaces outside the prefix", access.TeamPrefix)
	}
	if team, ok := access.TeamName(namespace); ok {
		return fmt.Sprintf("it overlaps with %s; list only one of them", access.NamespaceOf(team))
	}
	if owner := k.otherOwner(access, namespace); owner != "" {
		return fmt.Sprintf("it overlaps with %s; give each its own prefix", owner)
	}
	return ""
}

// teamRisks names the settings that undermine teams.
func (s *Settings) teamRisks() (risks []string) {
	access := s.Policy.Access
	if !access.HasTeams() {
		return nil
	}
	opened := make(map[string][]string) // namespaces by the name of the rule
	for _, namespace := range slices.Concat([]string{access.TeamPrefix}, access.OfferedNamespaces()) {
		for _, rule := range access.RulesOpening(namespace) {
			opened[rule] = append(opened[rule], namespace+"/")
		}
	}
	for _, rule := range sortedKeys(opened) {
		const text = "the rule %q opens repositories below %s to users outside their teams; to keep teams apart, limit it to other repositories"
		risks = append(risks, fmt.Sprintf(text, rule, firstFew(opened[rule])))
	}
	if len(s.Config.Follow) > 0 {
		risks = append(risks, `follow copies neither teams nor the tokens of their robots; at a failover, bring them from the source's bucket with "import --logins-only"`)
	}
	return slices.Concat(risks, missedNamespaceRisks(s.Policy))
}

// missedNamespaceRisks names the rules that would cover a team below the prefix, but miss the
// namespace that the team is offered instead.
func missedNamespaceRisks(rules *policy.Rules) (risks []string) {
	offered := rules.Access.OfferedNamespaces()
	check := func(rule string, patterns policy.Patterns, covers func(namespace string) bool, remedy string) {
		missed := slices.DeleteFunc(slices.Clone(offered), func(namespace string) bool {
			return !patterns.Reaches(rules.Access.TeamPrefix+"/"+path.Base(namespace)) || covers(namespace)
		})
		if len(missed) > 0 {
			const text = "%s applies to teams below %s/, but not to %s; if it should, %s"
			risks = append(risks, fmt.Sprintf(text, rule, rules.Access.TeamPrefix, firstFew(missed), remedy))
		}
	}
	checkRule := func(kind, name string, patterns policy.Patterns) {
		check(fmt.Sprintf("the %s %q", kind, name), patterns, patterns.Reaches, "extend its repositories")
	}
	for _, r := range rules.Access.Rules {
		checkRule("access rule", r.Name, r.Repositories)
	}
	for _, r := range rules.Immutable {
		checkRule("immutability rule", r.Name, r.Repositories)
	}
	for _, r := range rules.Retention {
		checkRule("retention rule", r.Name, r.Repositories)
	}
	for _, r := range rules.Pull {
		checkRule("pull rule", r.Name, r.Repositories)
	}
	hasQuota := func(namespace string) bool {
		return slices.ContainsFunc(rules.Scopes(namespace), func(s policy.Scope) bool { return s.Prefix })
	}
	for _, q := range rules.Quotas {
		if q.Prefix == "" {
			checkRule("quota", q.Name, q.Repositories)
		} else {
			check(fmt.Sprintf("the quota %q", q.Name), q.Patterns(), hasQuota, "add a quota with each namespace as its prefix")
		}
	}
	return risks
}

// firstFew lists up to five names, and counts the rest.
func firstFew(names []string) string {
	const shown = 5
	if len(names) > shown {
		return fmt.Sprintf("%s, and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

const teamRobotAdvice = "rules never apply to the robots of teams; give the robot a role in a team, or use a robot without @ in its name"

// teamRobotRisks names the patterns such as robot:*@payments, which earlier versions accepted.
func teamRobotRisks(rules *policy.Rules) (risks []string) {
	if rules.Access == nil {
		return nil
	}
	check := func(owner string, entries []string) {
		if i := slices.IndexFunc(entries, policy.IsTeamRobot); i >= 0 {
			risks = append(risks, fmt.Sprintf("%s in %s matches nobody, because %s", entries[i], owner, teamRobotAdvice))
		}
	}
	for _, r := range rules.Access.Rules {
		check(fmt.Sprintf("the access rule %q", r.Name), r.Clients())
	}
	for _, r := range rules.Pull {
		check(fmt.Sprintf("the pull rule %q", r.Name), slices.Concat(r.Exempt, r.Approvers))
	}
	for _, name := range sortedKeys(rules.Access.Groups) {
		check(fmt.Sprintf("the group %q", name), rules.Access.Groups[name])
	}
	return risks
}
