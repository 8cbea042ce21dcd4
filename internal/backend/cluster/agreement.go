package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// Setting is a member's value for a configuration key that should be the same on all members.
type Setting struct {
	// Value is only compared, and never shown. For a secret, it must be a keyed hash.
	Value string `json:"value"`
	// IsRequired is true if a difference makes requests fail. Any other difference is a notice.
	IsRequired bool `json:"required,omitempty"`
}

// disagreements compares the Settings in the reports of the machines. Unlike compareSettings, it
// skips a machine that omits a key, so later versions can add keys without false alarms.
func disagreements(machines []problem.Machine, reports []Report) (list []problem.Problem) {
	sharing := make(map[string]map[string][]string) // the machines' names by key and value
	isRequired := make(map[string]bool)
	for i, report := range reports {
		for key, setting := range report.Settings {
			if sharing[key] == nil {
				sharing[key] = make(map[string][]string)
			}
			sharing[key][setting.Value] = append(sharing[key][setting.Value], machines[i].Name)
			isRequired[key] = isRequired[key] || setting.IsRequired
		}
	}
	for _, key := range slices.Sorted(maps.Keys(sharing)) {
		var sides []string
		for _, names := range sharing[key] {
			sides = append(sides, quoteAll(slices.Sorted(slices.Values(names))))
		}
		if len(sides) < 2 {
			continue
		}
		slices.Sort(sides)
		cause := fmt.Sprintf("The setting %s has one value on %s", key, strings.Join(sides, ", and another on "))
		p := settingsProblem.New(cause, "Give all machines the same value, in their files or environment variables. Then restart the changed machines, one at a time.")
		if isRequired[key] {
			list = append(list, p.Dismissible(cause))
		} else {
			list = append(list, p.AsNotice())
		}
	}
	return list
}
