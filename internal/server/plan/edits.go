package plan

import (
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func ruleID(kind, name string) policy.RuleID { return policy.RuleID{Kind: kind, Name: name} }

// editedRules is like policy.Edits, but includes the section signatures.
func (c *comparison) editedRules() map[policy.RuleID]string {
	edited := policy.Edits(c.current.rules, c.proposed.rules)
	if c.keysDiffer() {
		edited[ruleID("signatures", "")] = "changed"
	}
	return edited
}

// addEdits names the edited rules that no other change has shown.
func (c *comparison) addEdits() {
	for _, change := range c.changes {
		if change.Rule != "" {
			c.shown[ruleID(change.Kind, change.Rule)] = true
		}
	}
	for id, how := range c.edited {
		if !c.shown[id] {
			c.add(Subject{Effect: Edits, kind: id.Kind, Rule: id.Name, Unit: Entry}, "", Item{Name: how})
		}
	}
}
