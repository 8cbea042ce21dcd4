package ops

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// These are the operations on a team's own retention rules. A preview edits one rule, and returns
// all rules that would result. Saving replaces all rules, so it stores exactly what was previewed.
var (
	PreviewRetention = Op[PreviewRetentionRequest, RetentionPreview]{"teams/retention/preview"}
	SaveRetention    = Op[SaveRetentionRequest, TeamRetention]{"teams/retention/save"}
	RemoveRetention  = Op[TeamRequest, TeamRetention]{"teams/retention/remove"}
)

// PreviewRetentionRequest adds, replaces, or removes the rule with a name.
type PreviewRetentionRequest struct {
	Team string `json:"team" param:"required"`
	Name string `json:"name" param:"required"` // the name of the rule
	// Removes the rule. The remaining fields are then ignored.
	Remove bool `json:"remove,omitempty"`
	// Patterns relative to the team's namespace. The default is all.
	Repositories []string    `json:"repositories,omitzero" param:"blank"`
	Tags         []string    `json:"tags,omitzero"`
	Except       []string    `json:"except,omitzero" param:"blank"`
	Newest       json.Number `json:"newest,omitempty" param:"blank"`
	Pushed       string      `json:"pushed,omitempty" param:"blank"` // a period, such as 30d
	Pulled       string      `json:"pulled,omitempty" param:"blank"`
}

// SaveRetentionRequest replaces all rules of a team.
type SaveRetentionRequest struct {
	Team  string `json:"team" param:"required"`
	Rules string `json:"rules" param:"required"` // a JSON array of RetentionRule
	// The version of the current rules, if there are any. Another version gets 409.
	Version string `json:"version,omitempty" param:"blank"`
}

// RetentionRule describes a team's rule, which deletes the matching tags unless newest, pushed, or
// pulled keeps them.
type RetentionRule struct {
	Name string `json:"name"`
	// Patterns relative to the team's namespace. The default is all.
	Repositories []string `json:"repositories,omitempty"`
	Tags         []string `json:"tags"`
	Except       []string `json:"except,omitempty"`
	Newest       int      `json:"newest,omitempty"`
	Pushed       string   `json:"pushed,omitempty"` // a period, such as 30d
	Pulled       string   `json:"pulled,omitempty"`
}

// Keeps describes the matching tags that the rule keeps.
func (r RetentionRule) Keeps() string {
	var kept []string
	if r.Newest > 0 {
		kept = append(kept, fmt.Sprintf("the newest %d", r.Newest))
	}
	if r.Pushed != "" {
		kept = append(kept, "tags pushed within "+r.Pushed)
	}
	if r.Pulled != "" {
		kept = append(kept, "tags pushed or pulled within "+r.Pulled)
	}
	return strings.Join(kept, ", and ")
}

// TeamRetention describes a team's own retention rules.
type TeamRetention struct {
	Team      string          `json:"team"`
	Namespace string          `json:"namespace"` // what the patterns of repositories are relative to
	Rules     []RetentionRule `json:"rules"`
	Version   string          `json:"version,omitempty"`
	By        string          `json:"by,omitempty"` // the user who saved the rules
	Starts    time.Time       `json:"starts,omitzero"`
	Stopped   string          `json:"stopped,omitempty"` // why the team's rules delete nothing
}

// IsStopped reports whether the team has stored rules that currently delete nothing.
func (r TeamRetention) IsStopped() bool { return r.Version != "" && r.Stopped != "" }

// RetentionPreview describes what a team's rules would delete when they start, if nothing changed
// until then.
type RetentionPreview struct {
	Namespace string               `json:"namespace"` // what the patterns of repositories are relative to
	Rules     []RetentionRule      `json:"rules"`
	Starts    time.Time            `json:"starts"`
	Count     int                  `json:"count"`              // the number of tags that would be deleted
	KeptCount int                  `json:"kept_count"`         // how many of these a rule of the configuration applies to, and would keep
	Tags      []ExpiringTag        `json:"tags"`               // up to 1,000 tags with kept, and then up to 1,000 others
	Save      SaveRetentionRequest `json:"save"`               // saves these rules
	Followed  []string             `json:"followed,omitempty"` // the repositories that the rules match, but skip until a promotion
	Replaced  *RetentionRule       `json:"replaced,omitempty"` // the saved rule that has the name of the new one, if any
	Warnings  []string             `json:"warnings,omitempty"` // the limits that the replaced rule has, and the new one lacks
	// The further tags that the rules will delete later, if nobody pushes or pulls. It lists up to
	// 1,000.
	Forecast gc.Outlook `json:"forecast,omitzero"`
}

// ExpiringTag describes a tag that a team's rules would delete.
type ExpiringTag struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	Why        string `json:"why"`
	Kept       bool   `json:"kept,omitempty"` // a rule of the configuration would keep the tag
}
