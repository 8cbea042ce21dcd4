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
	Name string `json:"name" param:"required"` // or the ID
}

// ImmutableRequest describes a new rule.
type ImmutableRequest struct {
	Team string `json:"team" param:"required"`
	Name string `json:"name" param:"required"`
	// Repositories are relative to the team's namespace. Default: the whole namespace.
	Repositories []string `json:"repositories,omitzero" param:"blank"`
	Tags         []string `json:"tags,omitzero"`
	Except       []string `json:"except,omitempty" param:"blank"`
}

// ImmutableRule keeps the matching tags from being moved or deleted.
type ImmutableRule struct {
	ID           string    `json:"id"`
	Name         string    `json:"name"`
	Repositories []string  `json:"repositories,omitempty"`
	Tags         []string  `json:"tags"`
	Except       []string  `json:"except,omitempty"`
	By           string    `json:"by"`
	Added        time.Time `json:"added"`
	// Unreadable marks a rule of a later version, which protects all of the team's tags.
	Unreadable bool `json:"unreadable,omitempty"`
}

// TeamImmutable holds a team's own immutability rules.
type TeamImmutable struct {
	Team  string          `json:"team"`
	Rules []ImmutableRule `json:"rules"`
	// Closed is a clause that says why the team cannot add rules, or "".
	Closed string `json:"closed,omitempty"`
}

// ImmutablePreview names the existing tags that a rule would cover.
type ImmutablePreview struct {
	Rule  ImmutableRequest `json:"-"`
	Count int              `json:"count"`
	// SparedCount is how many of these tags retention could then no longer delete.
	SparedCount int `json:"spared_count"`
	// Tags lists up to 1,000 of the spared tags, and then up to 1,000 of the others.
	Tags []CoveredTag `json:"tags"`
	// Followed lists the repositories that the rule matches, but skips until a promotion.
	Followed []string `json:"followed,omitempty"`
}

// CoveredTag is a tag that a rule would make immutable.
type CoveredTag struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	Retention  string `json:"retention,omitempty"` // a rule that could then no longer delete it
}
