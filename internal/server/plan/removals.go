package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// compareEntries finds the removed grants, exemptions, and protections whose effect a plan cannot
// check, because they concern unknown users or future images.
func (c *comparison) compareEntries(ctx context.Context) error {
	before := c.current.rules
	for _, rule := range before.Pull {
		c.removedRequirements(rule)
		c.removedPrivileges(rule)
	}
	for _, rule := range before.Immutable {
		c.removedImmutability(rule)
	}
	for _, rule := range before.Retention {
		c.removedRetentionExceptions(rule)
	}
	if !c.accessDiffers || before.Access == nil || c.proposed.rules.Access == nil {
		return nil
	}
	for _, rule := range before.Access.Robots {
		c.removedManagers(rule)
	}
	for _, rule := range before.Access.Rules {
		if ctx.Err() == nil && c.mayGrantDifferently(rule) {
			c.removedGrants(rule)
		}
	}
	return ctx.Err()
}

// removed records what a rule no longer does.
func (c *comparison) removed(kind, rule, format string, args ...any) {
	c.add(Subject{Effect: Removes, kind: kind, Rule: rule, Unit: Entry}, "", Item{Name: fmt.Sprintf(format, args...)})
}

// succeeds reports whether a proposed rule is a current rule's new version, perhaps with a new
// name.
func (c *comparison) succeeds(kind, proposed, current string) bool {
	isRenamed := c.edited[ruleID(kind, proposed)] == "added" && c.edited[ruleID(kind, current)] == "removed"
	return proposed == current || isRenamed
}

func (c *comparison) removedGrants(rule policy.AccessRule) {
	for _, action := range tokens.Actions {
		clients := c.current.expand(grantees(&rule)[action])
		if len(clients) == 0 {
			continue
		}
		if action.IsGlobal() {
			for _, entry := range filter(c.proposed.missingFor(action, clients, c.proposedGrantees(action, "", "")), c.mayNameUnknownUsers) {
				c.removed("access", rule.Name, "grants %s to %s", action, entry)
			}
			continue
		}
		for _, pattern := range rule.Repositories {
			isLocal := policy.IsHome(pattern) && rule.UserFrom == "" && c.Settings.Config.Auth.Token == nil
			isEmpty := !slices.ContainsFunc(c.repositories, scopeOf(pattern).Match)
			for _, entry := range c.proposed.missingFor(action, clients, c.proposedGrantees(action, pattern, rule.UserFrom)) {
				if !isLocal && c.mayNameUnknownUsers(entry) || isEmpty && c.namesKnownClient(entry) {
					c.removed("access", rule.Name, "grants %s in %s to %s", action, pattern, entry)
				}
			}
		}
	}
}

// proposedGrantees returns the clients to which the proposal grants an action in all repositories
// of a pattern. userFrom is the issuer for whose users {user} stands in the pattern.
func (c *comparison) proposedGrantees(action policy.Action, pattern, userFrom string) []string {
	var clients []string
	for _, rule := range c.proposed.rules.Access.Rules {
		alike := filter(rule.Repositories, func(p string) bool { return !policy.IsHome(p) || rule.UserFrom == userFrom })
		if !action.IsGlobal() && !includesPattern(alike, pattern) {
			continue
		}
		for granted, list := range grantees(&rule) {
			if granted.Includes(action) {
				clients = append(clients, list...)
			}
		}
	}
	return c.proposed.expand(clients)
}

// mayNameUnknownUsers reports whether an entry can match a user whom listClients does not find.
func (c *comparison) mayNameUnknownUsers(entry string) bool {
	auth := c.Settings.Config.Auth
	for _, issuer := range auth.OIDC {
		if (entry == "users" && issuer.CountsAsUsers()) || strings.HasPrefix(strings.TrimPrefix(entry, "group:"), issuer.Name+":") {
			return true
		}
	}
	return auth.Token != nil && entry != "anonymous" && !strings.HasPrefix(entry, "robot:")
}

func (c *comparison) namesKnownClient(entry string) bool {
	return slices.ContainsFunc(c.clients, func(known client) bool { return policy.Named(entry, known.logins[0].User) })
}

func (c *comparison) removedManagers(rule policy.RobotRule) {
	for _, pattern := range rule.Robots {
		var managers []string
		for _, other := range c.proposed.rules.Access.Robots {
			if includesPattern(other.Robots, pattern) {
				managers = append(managers, other.Managers...)
			}
		}
		for _, entry := range c.proposed.missingFor(policy.Admin, c.current.expand(rule.Managers), c.proposed.expand(managers)) {
			c.removed("robots", rule.Name, "lets %s manage robot:%s", entry, pattern)
		}
	}
}

// removedPrivileges compares the exempt clients and the approvers of a pull rule.
func (c *comparison) removedPrivileges(rule policy.PullRule) {
	for _, next := range c.proposed.rules.Pull {
		if !next.Enforce || !c.succeeds("pull", next.Name, rule.Name) || !slices.ContainsFunc(rule.Repositories, next.Repositories.MayOverlap) {
			continue
		}
		for _, entry := range c.proposed.missingFor(policy.Admin, c.current.expand(rule.Exempt), c.proposed.expand(next.Exempt)) {
			c.removed("pull", rule.Name, "exempts %s", entry)
		}
		for _, entry := range c.proposed.missingFor(policy.Admin, c.current.expand(rule.Approvers), c.proposed.expand(next.Approvers)) {
			c.removed("pull", rule.Name, "lets %s approve exceptions", entry)
		}
	}
}

// removedRequirements finds the repositories in which no proposed rule enforces a requirement of a
// pull rule. The rule itself may gain signers and exemptions, but a substitute must not have more.
func (c *comparison) removedRequirements(rule policy.PullRule) {
	require := func(what string, has func(policy.PullRule) bool) {
		if !rule.Enforce || !has(rule) {
			return
		}
		var enforced policy.Patterns
		for _, other := range filter(c.proposed.rules.Pull, has) {
			exemptsMore := other.Name != rule.Name && len(missingClients(c.proposed.expand(other.Exempt), c.current.expand(rule.Exempt))) > 0
			if other.Enforce && !exemptsMore {
				enforced = append(enforced, other.Repositories...)
			}
		}
		for _, pattern := range missingPatterns(rule.Repositories, enforced) {
			c.removed("pull", rule.Name, "%s in %s", what, pattern)
		}
	}
	require("requires a signature", func(r policy.PullRule) bool {
		isOther := func(signer string) bool { return !slices.Contains(rule.Signers, signer) }
		return len(r.Signers) > 0 && (r.Name == rule.Name || !slices.ContainsFunc(r.Signers, isOther))
	})
	require("refuses "+rule.Severity.String()+" vulnerabilities", func(r policy.PullRule) bool {
		return r.LimitsSeverity() && r.Severity <= rule.Severity
	})
	require("requires a scan of old images", func(r policy.PullRule) bool { return r.RequireScan })
	require("requires a recent scan", func(r policy.PullRule) bool { return r.MaxScanAge > 0 })
}

func (c *comparison) removedImmutability(rule policy.Immutable) {
	if c.changes[Subject{Effect: Unlocks, Rule: rule.Name, Unit: Tag}] != nil {
		return
	}
	for _, tags := range rule.Tags {
		var protected policy.Patterns
		for _, other := range c.proposed.rules.Immutable {
			exceptsMore := other.Name != rule.Name && len(missingPatterns(other.Except, rule.Except)) > 0
			if includesPattern(other.Tags, tags) && !exceptsMore {
				protected = append(protected, other.Repositories...)
			}
		}
		for _, pattern := range missingPatterns(rule.Repositories, protected) {
			c.removed("immutable", rule.Name, "protects the tags %s in %s", tags, pattern)
		}
	}
}

func (c *comparison) removedRetentionExceptions(rule policy.Retention) {
	for _, next := range c.proposed.rules.Retention {
		if !next.OfTags() || !c.succeeds("retention", next.Name, rule.Name) || !slices.ContainsFunc(rule.Repositories, next.Repositories.MayOverlap) {
			continue
		}
		for _, tags := range filter(missingPatterns(rule.Except, next.Except), next.Tags.MayOverlap) {
			c.removed("retention", rule.Name, "spares the tags %s", tags)
		}
	}
}
