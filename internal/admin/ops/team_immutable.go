package ops

import "time"

// These are the operations on a team's own immutability rules.
var (
	PreviewImmutable = Op[ImmutableRequest, ImmutablePreview]{"teams/immutable/preview"}
	AddImmutable     = Op[ImmutableRequest, TeamImmutable]{"teams/immutable/add"}
	RemoveImmutable  = Op[TeamItemRequest, TeamImmutable]{"teams/immutable/remove"}
)

// TeamItemRequest names an immutability rule or a webhook of a team.
type TeamItemRequest struct {
	Team string `json:"team" param:"required"`
	Name string `json:"name" param:"required"` // the name or the ID
}

// ImmutableRequest describes a new rule.
type ImmutableRequest struct {
	Team string `json:"team" param:"required"`
	Name string `json:"name" param:"required"`
	// Patterns relative to the team's namespace. The default is all.
	Repositories []string `json:"repositories,omitzero" param:"blank"`
	Tags         []string `json:"tags,omitzero"`
	Except       []string `json:"except,omitempty" param:"blank"`
}

// ImmutableRule describes a rule that keeps the matching tags from being moved or deleted.
type ImmutableRule struct {
	ID           string    `json:"id"`
	Name         string    `json:"name"`
	Repositories []string  `json:"repositories,omitempty"`
	Tags         []string  `json:"tags"`
	Except       []string  `json:"except,omitempty"`
	By           string    `json:"by"`
	Added        time.Time `json:"added"`
	// A later version has written the rule, so it protects all of the team's tags.
	Unreadable bool `json:"unreadable,omitempty"`
}

// TeamImmutable describes a team's own immutability rules.
type TeamImmutable struct {
	Team      string          `json:"team"`
	Namespace string          `json:"namespace"` // what the patterns of repositories are relative to
	Rules     []ImmutableRule `json:"rules"`
	Closed    string          `json:"closed,omitempty"` // why the team cannot add rules
}

// ImmutablePreview describes the existing tags that a rule would cover.
type ImmutablePreview struct {
	Rule        ImmutableRequest `json:"-"`
	Count       int              `json:"count"`
	SparedCount int              `json:"spared_count"`       // how many of the tags retention could then no longer delete
	Tags        []CoveredTag     `json:"tags"`               // up to 1,000 spared tags, and up to 1,000 others
	Followed    []string         `json:"followed,omitempty"` // the repositories that the rule skips until a promotion
}

// CoveredTag describes a tag that a rule would make immutable.
type CoveredTag struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	Retention  string `json:"retention,omitempty"` // a retention rule that could then no longer delete the tag
}
