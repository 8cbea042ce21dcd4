package plan

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// Plan lists what a proposed policy would change.
type Plan struct {
	Changes []Change `json:"changes"` // the losses come first
	Losses  int      `json:"losses"`  // the number of changes that are losses
	Omitted int      `json:"omitted"` // the number of changes beyond the limit of 5,000
	// What else the policy may affect.
	NotChecked []string `json:"not_checked"`
	Complete   bool     `json:"complete"` // it is false if a missing key or an unreadable record has left a gap
	// Questionable settings in the policy.
	Warnings []string `json:"warnings"`
}

// Change is one effect of a rule, or one effect on a client, with everything that it affects.
type Change struct {
	Subject
	// It is access, retention, pull, quota, immutable, robots, group, namespace, webhook, or
	// signatures.
	Kind string `json:"kind"`
	Loss bool   `json:"loss"`
	// One line for people. Its wording can change.
	Summary string `json:"summary"`
	// The number of affected units.
	Count  int    `json:"count"`
	Hidden int    `json:"hidden"` // how many of them are in repositories that you may not pull
	Items  []Item `json:"items"`  // the other units, up to a limit
	// The IDs of the client's affected tokens.
	Tokens    []string  `json:"tokens,omitempty"`
	TokenUsed time.Time `json:"token_used,omitzero"` // the last day on which one of these tokens was used
	// For expires and expires-unused, the first date and the bytes of the deletions.
	Forecast gc.Outlook `json:"forecast,omitzero"`
}

// Subject identifies a Change.
type Subject struct {
	// The losses are denies, deletes, will-delete, expires-unused, refuses, will-refuse, fills,
	// unlocks, locks, and removes. The other effects are expires, grants, keeps, reports, accepts,
	// frees, and edits.
	Effect Effect `json:"effect"`
	Rule   string `json:"rule,omitempty"`
	// A user, a robot, or anonymous. Without it, a pull rule's change concerns all clients that are
	// not exempt.
	Client  string `json:"client,omitempty"`
	Action  string `json:"action,omitempty"`  // the permission that the client loses or gains
	Running bool   `json:"running,omitempty"` // whether the images run in an environment
	// It is registry, prefix, repository, tag, manifest, or image. It is entry for removes and
	// edits, whose items are phrases.
	Unit Unit `json:"unit"`

	kind string // set only for the effects that any kind of rule can have
}

// Item is an affected repository, prefix, tag, or image. For the unit Entry, it is a phrase.
type Item struct {
	Name         string        `json:"name"` // such as team/app, team/, or team/app:1.0
	Digest       digest.Digest `json:"digest,omitempty"`
	Reason       string        `json:"reason,omitempty"`
	Environments []string      `json:"environments,omitempty"`
	From         time.Time     `json:"from,omitzero"` // for expires and expires-unused, the earliest time of the deletion
}

// Unit is what a Change counts.
type Unit string

// The values of Unit appear in JSON.
const (
	Registry   Unit = "registry"
	Prefix     Unit = "prefix"
	Repository Unit = "repository"
	Tag        Unit = "tag"
	Manifest   Unit = "manifest" // an untagged manifest
	Image      Unit = "image"
	Entry      Unit = "entry" // a part of the policy's text
)

// Effect says how a decision changes.
type Effect string

// The values of Effect appear in JSON.
const (
	Denies        Effect = "denies"         // a client loses a permission
	Grants        Effect = "grants"         // a client gains a permission
	Deletes       Effect = "deletes"        // retention deletes what it keeps today
	WillDelete    Effect = "will-delete"    // the same, but the deletion waits for a timer
	Expires       Effect = "expires"        // retention will delete it, unless somebody pushes or pulls it
	ExpiresUnused Effect = "expires-unused" // the same, for an imported image that nobody has used since
	Keeps         Effect = "keeps"          // retention keeps what it is about to delete
	Refuses       Effect = "refuses"        // pulls fail
	WillRefuse    Effect = "will-refuse"    // pulls will fail within pullrules.Notice
	Reports       Effect = "reports"        // pulls would fail if the rule were enforced
	Accepts       Effect = "accepts"        // pulls no longer fail
	Fills         Effect = "fills"          // a quota is full
	Frees         Effect = "frees"          // a quota is no longer full
	Locks         Effect = "locks"          // tags become immutable
	Unlocks       Effect = "unlocks"        // tags are no longer immutable
	Removes       Effect = "removes"        // a grant, an exemption, or a protection ends, with unknown consequences
	Edits         Effect = "edits"          // a rule differs, and no other change shows that
)

type meaning struct {
	effect Effect
	kind   string
	loss   bool
	verb   string // for Change.Summary
}

// meanings describes the effects, in the order in which a plan lists them.
var meanings = []meaning{
	{Denies, "access", true, "loses"},
	{Deletes, "retention", true, "deletes"},
	{WillDelete, "retention", true, "will delete"},
	{ExpiresUnused, "retention", true, ""}, // The forecast has its own verb.
	{Refuses, "pull", true, "refuses"},
	{WillRefuse, "pull", true, "will refuse"},
	{Fills, "quota", true, "refuses pushes to"},
	{Unlocks, "immutable", true, "no longer protects"},
	{Locks, "immutable", true, "protects"},
	{Removes, "", true, "no longer"},
	{Expires, "retention", false, ""},
	{Grants, "access", false, "gains"},
	{Keeps, "retention", false, "no longer deletes"},
	{Reports, "pull", false, "reports"},
	{Accepts, "pull", false, "no longer refuses"},
	{Frees, "quota", false, "no longer refuses pushes to"},
	{Edits, "", false, "is"},
}

func (e Effect) rank() int {
	return slices.IndexFunc(meanings, func(m meaning) bool { return m.effect == e })
}

// These limits keep a response to a few megabytes. Every change may name at least one item.
const (
	maxChanges      = 5000
	maxItems        = 1000 // for each change
	maxItemsOverall = 20_000
)

// builder collects the changes of a plan.
type builder struct {
	plan    Plan
	mayPull func(repository string) bool
	changes map[Subject]*Change
	items   int
}

// add records an item of a repository, and returns its change. The repository is "" for an item
// that every administrator may see.
func (b *builder) add(s Subject, repository string, item Item) *Change {
	c := b.changes[s]
	if c == nil {
		m := meanings[s.Effect.rank()]
		c = &Change{Subject: s, Kind: cmp.Or(m.kind, s.kind), Loss: m.loss, Items: []Item{}}
		b.changes[s] = c
	}
	c.Count++
	hasRoom := len(c.Items) == 0 || len(c.Items) < maxItems && b.items < maxItemsOverall
	switch {
	case repository != "" && !b.mayPull(repository):
		c.Hidden++
	case hasRoom && item.Name != "":
		c.Items = append(c.Items, item)
		b.items++
	}
	return c
}

// notChecked records a limit that plans always have.
func (b *builder) notChecked(what string) {
	if !slices.Contains(b.plan.NotChecked, what) {
		b.plan.NotChecked = append(b.plan.NotChecked, what)
	}
}

// gap records something that a plan normally covers, but this one does not.
func (b *builder) gap(what string) {
	b.notChecked(what)
	b.plan.Complete = false
}

func (b *builder) finish(now time.Time) *Plan {
	for _, s := range slices.SortedFunc(maps.Keys(b.changes), compareSubjects) {
		c := b.changes[s]
		if c.Loss {
			b.plan.Losses++
		}
		if len(b.plan.Changes) == maxChanges {
			b.plan.Omitted++
			continue
		}
		c.Summary = c.summary(now)
		b.plan.Changes = append(b.plan.Changes, *c)
	}
	return &b.plan
}

func compareSubjects(a, b Subject) int {
	idle := func(s Subject) int {
		if s.Running {
			return 0
		}
		return 1
	}
	return cmp.Or(a.Effect.rank()-b.Effect.rank(), idle(a)-idle(b), cmp.Compare(a.kind, b.kind),
		cmp.Compare(a.Client, b.Client), cmp.Compare(a.Rule, b.Rule), cmp.Compare(a.Action, b.Action), cmp.Compare(b.Unit, a.Unit))
}
