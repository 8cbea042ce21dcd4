package policy

import (
	"fmt"
	"reflect"
)

// RuleID identifies a rule, a group, an offered namespace, or an entire section, whose Name is "".
type RuleID struct{ Kind, Name string }

// String returns a text such as: access "public images".
func (id RuleID) String() string {
	if id.Name == "" {
		return "section " + id.Kind
	}
	return fmt.Sprintf("%s %q", id.Kind, id.Name)
}

// byID returns everything that a policy consists of, except for the order of its rules.
func (r *Rules) byID() map[RuleID][]any {
	all := make(map[RuleID][]any)
	add := func(kind, name string, rule any) { all[RuleID{kind, name}] = append(all[RuleID{kind, name}], rule) }
	if r == nil {
		return all
	}
	for _, rule := range r.Retention {
		add("retention", rule.Name, rule)
	}
	if r.TeamRetention {
		add("retention", "policy.teams.retention", true)
	}
	if r.TeamImmutable {
		add("immutable", "policy.teams.immutable", true)
	}
	for _, origin := range r.TeamWebhooks {
		add("webhook origin", origin, true)
	}
	for _, rule := range r.Pull {
		add("pull", rule.Name, rule)
	}
	for _, rule := range r.Quotas {
		add("quota", rule.Name, rule)
	}
	for _, rule := range r.Immutable {
		add("immutable", rule.Name, rule)
	}
	if r.Access == nil {
		return all
	}
	add("access", "", r.Access.TeamPrefix)
	for _, namespace := range r.Access.TeamNamespaces {
		add("namespace", namespace, namespace)
	}
	for _, rule := range r.Access.Rules {
		add("access", rule.Name, rule)
	}
	for _, rule := range r.Access.Robots {
		add("robots", rule.Name, rule)
	}
	for name, members := range r.Access.Groups {
		add("group", name, members)
		add("group", name, r.Access.IsAssignable(name))
	}
	return all
}

// Edits says for each rule that differs whether it is "added", "changed", or "removed".
func Edits(old, updated *Rules) map[RuleID]string {
	before, after := old.byID(), updated.byID()
	edited := make(map[RuleID]string)
	for id := range before {
		if after[id] == nil {
			edited[id] = "removed"
		}
	}
	for id, rule := range after {
		if before[id] == nil {
			edited[id] = "added"
		} else if !reflect.DeepEqual(before[id], rule) {
			edited[id] = "changed"
		}
	}
	return edited
}
