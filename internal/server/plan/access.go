package plan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// client is a user or a robot that the registry knows, or the anonymous client.
type client struct {
	name   string
	logins []login
}

// login is one way in which a client can log in. Tokens can have different limits and groups.
type login struct {
	access.Identity
	token *tokens.Token // nil for a password, and for the anonymous client
}

func (s *side) may(l login, repository string, action policy.Action) bool {
	// A token can pull public images beyond its limits, but only as the anonymous client.
	if !l.Limits.Allow(repository, action) {
		return false
	}
	_, ok := s.permissions.May(l.Identity, repository, action)
	return ok
}

// listClients finds the users of the password file, the accounts, and the owners of valid tokens.
func (c *comparison) listClients(ctx context.Context) error {
	if !c.accessDiffers && !c.pullRulesDiffer() {
		return nil
	}
	logins := map[string][]login{"": {{}}}
	if file := c.Settings.Config.Auth.HTPasswd; file != nil {
		users, _, err := credentials.ReadPasswords(file.Path)
		if err != nil {
			c.gap("the users of auth.htpasswd, which the registry cannot read")
		}
		for name := range users {
			logins[name] = []login{{Identity: access.Identity{User: policy.User{Name: name}}}}
		}
	}
	accounts, err := c.Users.ActiveAccounts(ctx)
	if err != nil {
		return err
	}
	c.current.accounts = accounts
	c.proposed.accounts = accounts
	for _, user := range accounts {
		logins[user.Name] = []login{{Identity: access.Identity{User: user}}}
	}
	stored, err := c.Tokens.List(ctx)
	if err != nil && stored == nil {
		return err
	}
	if err != nil {
		c.gap("the owners of unreadable tokens")
	}
	for _, t := range stored {
		if !t.Ended {
			logins[t.For.Name] = append(logins[t.For.Name], login{t.Identity(), &t})
		}
	}
	if err := c.addTeams(ctx, logins); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(logins)) {
		c.clients = append(c.clients, client{cmp.Or(name, "anonymous"), logins[name]})
	}
	return nil
}

// addTeams lets the stored teams take part in the decisions about the logins. If the proposal
// suspends or resumes teams, it also adds their members at issuers, who may have no token.
func (c *comparison) addTeams(ctx context.Context, logins map[string][]login) error {
	before, after := c.current.rules.Access, c.proposed.rules.Access
	if !before.HasTeams() && !after.HasTeams() {
		return nil
	}
	stored, err := c.Tokens.Teams().Read(ctx)
	if err != nil {
		return err
	}
	for _, team := range stored.Teams() {
		for name := range team.Members {
			isOfIssuer := strings.Contains(name, ":") && !strings.HasPrefix(name, "robot:")
			if isOfIssuer && logins[name] == nil && before.IsActive(team) != after.IsActive(team) {
				logins[name] = []login{{Identity: access.Identity{User: policy.User{Name: name}}}}
			}
		}
	}
	for _, list := range logins {
		for i := range list {
			list[i].TeamSource = stored
		}
	}
	return nil
}

func (c *comparison) compareAccess(ctx context.Context) error {
	if !c.accessDiffers {
		return nil
	}
	c.noteLimitsOfAccess()
	hasAuditors := c.current.rules.Access.HasAuditors() || c.proposed.rules.Access.HasAuditors()
	repositories := filter(c.repositories, c.scopeOfAccessEdits().Match)
	for _, client := range c.clients {
		for _, action := range tokens.Actions {
			if action == policy.Audit && !hasAuditors { // It then changes only with admin.
				continue
			}
			if err := c.compareAction(ctx, client, action, repositories); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayGrantDifferently reports whether an access rule was edited, or names a group that was.
func (c *comparison) mayGrantDifferently(rule policy.AccessRule) bool {
	return c.edited[ruleID("access", rule.Name)] != "" || slices.ContainsFunc(rule.Clients(), func(entry string) bool {
		group, isGroup := policy.LocalGroup(entry)
		return isGroup && c.edited[ruleID("group", group)] != ""
	})
}

// scopeOfAccessEdits returns the patterns of the repositories in which a permission may change.
func (c *comparison) scopeOfAccessEdits() (scope policy.Patterns) {
	before, after := c.current.rules.Access, c.proposed.rules.Access
	if before == nil || after == nil || !sameNamespaces(before, after) {
		return policy.Patterns{"**"}
	}
	for _, rule := range filter(slices.Concat(before.Rules, after.Rules), c.mayGrantDifferently) {
		scope = append(scope, scopeOf(rule.Repositories...)...)
	}
	return scope
}

// noteUnknownUsers records the users whom listClients cannot find.
func (c *comparison) noteUnknownUsers() {
	auth := c.Settings.Config.Auth
	for _, issuer := range auth.OIDC {
		c.notChecked(fmt.Sprintf("users of the issuer %q who have no token of this registry", issuer.Name))
	}
	if auth.Token != nil {
		c.notChecked("users of the token server who have no token of this registry")
	}
}

func (c *comparison) noteLimitsOfAccess() {
	c.noteUnknownUsers()
	before, after := c.current.rules.Access, c.proposed.rules.Access
	if before == nil || after == nil {
		c.plan.Warnings = append(c.plan.Warnings, "policy.access: adding or removing the section needs a restart, not a reload")
		return
	}
	managersDiffer := len(after.Robots) > 0 && !reflect.DeepEqual(before.Groups, after.Groups)
	if managersDiffer || !reflect.DeepEqual(before.Robots, after.Robots) {
		c.notChecked("who manages the tokens of robots, and how long new tokens last")
	}
}

// compareAction finds the repositories in which any login of a client loses or gains a permission.
func (c *comparison) compareAction(ctx context.Context, client client, action policy.Action, repositories []string) error {
	type affected struct {
		login
		before, after side
	}
	var logins []affected
	for _, l := range client.logins {
		before, after := c.current.narrowed(l.User, action), c.proposed.narrowed(l.User, action)
		if !sameGrants(before.permissions.Rules, after.permissions.Rules) {
			logins = append(logins, affected{l, before, after})
		}
	}
	compare := func(repository string, unit Unit) {
		changes := make(map[Effect]*Change, 2)
		for _, l := range logins {
			had := l.before.may(l.login, repository, action)
			if had == l.after.may(l.login, repository, action) {
				continue
			}
			effect, granting := Grants, l.after
			if had {
				effect, granting = Denies, l.before
			} else if l.Name != "" && l.after.may(login{}, repository, action) {
				continue // The gain of the anonymous client stands for everybody's.
			}
			if changes[effect] == nil {
				changes[effect] = c.add(Subject{Effect: effect, Client: client.name, Action: string(action), Unit: unit}, repository, Item{Name: repository})
			}
			changes[effect].addToken(l.token)
			rule, _ := granting.permissions.May(l.Identity, repository, action)
			c.shown[ruleID("access", rule)] = true
		}
	}
	switch {
	case len(logins) == 0:
		return ctx.Err()
	case action.IsGlobal():
		compare("", Registry)
		return nil
	}
	for _, repository := range repositories {
		compare(repository, Repository)
	}
	return ctx.Err()
}

// narrowed returns a side with only the access rules that may give a user a permission. It decides
// the same for that user and permission, but much faster.
func (s side) narrowed(user policy.User, action policy.Action) side {
	all := s.rules.Access
	if all == nil {
		return s
	}
	few := *all
	few.Rules = filter(all.Rules, func(rule policy.AccessRule) bool {
		one := *all
		one.TeamPrefix = ""
		one.Rules = []policy.AccessRule{rule}
		return one.MayPermit(user, "**", action)
	})
	s.permissions.Rules = &few
	return s
}

// sameGrants reports whether two narrowed sets of rules are certain to decide the same. Groups
// matter only for the narrowing.
func sameGrants(a, b *policy.Access) bool {
	if a == nil || b == nil {
		return a == b
	}
	return sameNamespaces(a, b) && reflect.DeepEqual(a.Rules, b.Rules)
}

// sameNamespaces reports whether two sets of rules give every team the same namespace.
func sameNamespaces(a, b *policy.Access) bool {
	return a.TeamPrefix == b.TeamPrefix && maps.Equal(a.TeamNamespaces, b.TeamNamespaces)
}

// addToken records that a change affects a token. It does nothing if t is nil.
func (c *Change) addToken(t *tokens.Token) {
	if t == nil || slices.Contains(c.Tokens, t.ID) {
		return
	}
	c.Tokens = append(c.Tokens, t.ID)
	if t.Used.After(c.TokenUsed) {
		c.TokenUsed = t.Used
	}
}
