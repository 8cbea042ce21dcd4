package access

import "github.com/elliptics-registry/elliptics-registry/internal/config/policy"

// Permissions decide what a client may do. The API, the web pages, and the command "check-access"
// all use this type, so that their decisions cannot disagree.
type Permissions struct {
	// Rules are nil if the configuration has no policy.access. Every user then has every
	// permission, including admin.
	Rules *policy.Access
	// NoLogins is true if the configuration has no auth section. If Rules is also nil, anonymous
	// clients have every permission.
	NoLogins bool
}

// May reports whether an identity may perform an action in a repository, and returns the name of
// the rule that permits it. For a global action, the repository is ignored.
func (p Permissions) May(id Identity, repository string, action policy.Action) (rule string, ok bool) {
	if !id.Limits.Allow(repository, action) {
		if p.Rules == nil || action != policy.Pull {
			return "", false
		}
		id = Identity{} // Continue as anonymous: a limited token may still pull what is public.
	}
	if p.Rules == nil {
		return "", id.Name != "" || p.NoLogins
	}
	return p.Rules.Allows(id.User, repository, action)
}

// Decide returns the decision about each action that is in use. The first is about policy.Pull.
func (p Permissions) Decide(user policy.User, repository string) (list []policy.Decision) {
	actions := []policy.Action{policy.Pull, policy.Push, policy.Delete, policy.Admin}
	if p.Rules.HasScanners() {
		actions = append(actions, policy.Scan)
	}
	if p.Rules.HasReporters() {
		actions = append(actions, policy.Report)
	}
	if p.Rules.HasAuditors() {
		actions = append(actions, policy.Audit)
	}
	for _, action := range actions {
		_, allowed := p.May(Identity{User: user}, repository, action)
		rules := append([]string{}, p.Rules.Permits(user, repository, action)...)
		list = append(list, policy.Decision{Action: action, Allowed: allowed, Rules: rules})
	}
	return list
}
