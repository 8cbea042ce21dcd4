package plan

import (
	"reflect"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// ruleID identifies a rule, a group, or an entire section, whose name is "".
type ruleID struct{ kind, name string }

// rulesByID returns everything that a policy consists of, except for the order of its rules.
func rulesByID(rules *policy.Rules) map[ruleID][]any {
	all := make(map[ruleID][]any)
	add := func(kind, name string, rule any) { all[ruleID{kind, name}] = append(all[ruleID{kind, name}], rule) }
	for _, r := range rules.Retention {
		add("retention", r.Name, r)
	}
	for _, r := range rules.Pull {
		add("pull", r.Name, r)
	}
	for _, r := range rules.Quotas {
		add("quota", r.Name, r)
	}
	for _, r := range rules.Immutable {
		add("immutable", r.Name, r)
	}
	if rules.Access == nil {
		return all
	}
	add("access", "", rules.Access.TeamPrefix)
	for _, r := range rules.Access.Rules {
		add("access", r.Name, r)
	}
	for _, r := range rules.Access.Robots {
		add("robots", r.Name, r)
	}
	for name, members := range rules.Access.Groups {
		add("group", name, members)
		add("group", name, rules.Access.IsAssignable(name))
	}
	return all
}

// editedRules says for each rule that differs whether it is "added", "changed", or "removed".
func (c *comparison) editedRules() map[ruleID]string {
	before, after := rulesByID(c.current.rules), rulesByID(c.proposed.rules)
	edited := make(map[ruleID]string)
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
	if c.keysDiffer() {
		edited[ruleID{kind: "signatures"}] = "changed"
	}
	return edited
}

// addEdits names the edited rules that no other change has shown.
func (c *comparison) addEdits() {
	for _, change := range c.changes {
		if change.Rule != "" {
			c.shown[ruleID{change.Kind, change.Rule}] = true
		}
	}
	for id, how := range c.edited {
		if !c.shown[id] {
			c.add(Subject{Effect: Edits, kind: id.kind, Rule: id.name, Unit: Entry}, "", Item{Name: how})
		}
	}
}
