package ops

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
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
	Team         string      `json:"team" param:"required"`
	Name         string      `json:"name" param:"required"`
	Remove       bool        `json:"remove,omitempty"` // the remaining fields are then ignored
	Repositories []string    `json:"repositories,omitzero" param:"blank"`
	Tags         []string    `json:"tags,omitzero"`
	Except       []string    `json:"except,omitzero" param:"blank"`
	Newest       json.Number `json:"newest,omitempty" param:"blank"`
	Pushed       string      `json:"pushed,omitempty" param:"blank"`
	Pulled       string      `json:"pulled,omitempty" param:"blank"`
}

// SaveRetentionRequest replaces all rules of a team.
type SaveRetentionRequest struct {
	Team  string `json:"team" param:"required"`
	Rules string `json:"rules" param:"required"` // a JSON array of RetentionRule
	// Version identifies the rules that are replaced. It is empty if the team has none.
	Version string `json:"version,omitempty" param:"blank"`
}

// RetentionRule deletes the matching tags, unless Newest, Pushed, or Pulled keeps them.
type RetentionRule struct {
	Name string `json:"name"`
	// Repositories are relative to the team's namespace. Default: the whole namespace.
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

// TeamRetention holds a team's own retention rules.
type TeamRetention struct {
	Team    string          `json:"team"`
	Rules   []RetentionRule `json:"rules"`
	Version string          `json:"version,omitempty"`
	By      string          `json:"by,omitempty"` // the user who saved the rules
	Starts  time.Time       `json:"starts,omitzero"`
	// Stopped is a clause that says why the team's rules delete nothing, or "".
	Stopped string `json:"stopped,omitempty"`
}

// IsStopped reports whether the team has stored rules that currently delete nothing.
func (r TeamRetention) IsStopped() bool { return r.Version != "" && r.Stopped != "" }

// RetentionPreview says what rules would delete when they start, if nothing changed until then.
type RetentionPreview struct {
	Rules  []RetentionRule `json:"rules"`
	Starts time.Time       `json:"starts"`
	Count  int             `json:"count"` // the number of tags that would be deleted
	// KeptCount is how many of these a rule of the configuration applies to, and would keep.
	KeptCount int `json:"kept_count"`
	// Tags lists up to 1,000 of the tags with Kept, and then up to 1,000 of the others.
	Tags []ExpiringTag        `json:"tags"`
	Save SaveRetentionRequest `json:"save"` // saves these rules
	// Followed lists the repositories that the rules match, but skip until a promotion.
	Followed []string `json:"followed,omitempty"`
	// Replaced is the saved rule that has the name of the new one, or nil.
	Replaced *RetentionRule `json:"replaced,omitempty"`
	// Warnings describe the repositories and exceptions that Replaced has, and the new rule lacks.
	Warnings []string `json:"warnings,omitempty"`
}

// ExpiringTag is a tag that a team's rules would delete.
type ExpiringTag struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	Why        string `json:"why"`
	Kept       bool   `json:"kept,omitempty"` // see RetentionPreview.KeptCount
}
