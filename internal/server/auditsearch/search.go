// Package auditsearch answers the questions that the pages ask of the audit trail.
package auditsearch

import (
	"context"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// Searcher searches a registry's audit trail. It is safe for concurrent use.
type Searcher struct {
	// Places returns this machine, the other members of its cluster, and its bucket.
	Places func() []trail.Place
	// Scope is a sentence about the records that no search of this registry can find, or "".
	Scope string
	// Lacks is a sentence about the machines whose records a search may lack in any period, or "".
	Lacks string
	// IsOff is true if the configuration has stopped the recording.
	IsOff bool
}

// Query selects events.
type Query struct {
	Words       []string  // in lower case; an event must have all of them
	Since       time.Time // inclusive; zero means no limit
	Before      time.Time // exclusive; zero means no limit
	HideRoutine bool
	Limit       int // the maximum number of events

	spans trail.Spans
}

// Coverage describes the period that a search of the audit trail has covered.
type Coverage struct {
	// The start of the trail. It is missing if the trail is empty.
	Begins time.Time `json:"begins,omitzero"`
	Since  time.Time `json:"since,omitzero"`
	Before time.Time `json:"before"`
	// Present if the search has stopped early. Pass it as the parameter before to continue.
	Next  time.Time `json:"next,omitzero"`
	Scope string    `json:"scope,omitempty"` // says which records no search of this registry can find
	// Present if one of the machines has no records before this day of the period.
	Joined string `json:"joined,omitempty" jsonschema:"format=date"`
	// Names the latest periods in which a single server was stopped. A download lists all of them.
	Stops string `json:"stops,omitempty"`
}

// Cursor returns Next as the value of the parameter "before".
func (c Coverage) Cursor() string { return c.Next.Format(time.RFC3339Nano) }

// Found is the result of a search.
type Found struct {
	Entries  []trail.Entry // newest first
	Coverage Coverage
	Gaps     display.Notices // only for auditors, because they name users, machines, and files

	stops []string // as in trail.Result
}

// Search returns the newest records that match a query. Only a query with words finds pulls.
func (s *Searcher) Search(ctx context.Context, q Query) (Found, error) {
	words := parseWords(q.Words)
	kinds := []trail.Kind{trail.Changes}
	if len(words) > 0 {
		kinds = append(kinds, trail.Pulls)
	}
	return s.Find(ctx, trail.Query{
		Since: q.Since, Before: q.Before, Limit: q.Limit, Kinds: kinds, Hints: words.hints(), Spans: q.spans,
		Match: func(e trail.Entry) bool { return (!q.HideRoutine || !isRoutine(e.Record)) && words.match(e) },
	})
}

// isRoutine reports whether a record is one of the many that periodic jobs cause.
func isRoutine(r access.Record) bool {
	return (r.Action == access.Scan || r.Action == access.Report) && !r.Denied && r.Reason == ""
}

// Find is like Search for any query of the trail.
func (s *Searcher) Find(ctx context.Context, q trail.Query) (Found, error) {
	now := time.Now().UTC()
	result, err := trail.Search(ctx, s.Places(), q)
	c := Coverage{Begins: result.Begins, Since: result.Begins, Before: now, Next: result.Next, Scope: s.Scope}
	for _, later := range []time.Time{q.Since, result.Next} {
		if later.After(c.Since) {
			c.Since = later
		}
	}
	if !q.Before.IsZero() && q.Before.Before(now) {
		c.Before = q.Before
	}
	// This is not a gap, because a new or idle machine looks like one that had no trail.
	if joined := result.LastJoined.Truncate(24 * time.Hour); joined.After(c.Since) {
		c.Joined = joined.Format(time.DateOnly)
	}
	c.Stops = describeStops(result.Stops)
	found := Found{Entries: result.Entries, Coverage: c, Gaps: result.Gaps, stops: result.Stops}
	if s.IsOff {
		found.Gaps.Add("Nothing is being recorded, because log.keep is 0.")
	}
	return found, err
}

// maxStops limits the stops that a page lists.
const maxStops = 3

// describeStops returns a sentence about the first of some periods, or "" if there are none.
func describeStops(periods []string) string {
	if len(periods) == 0 {
		return ""
	}
	if more := len(periods) - maxStops; more > 0 {
		periods = append(periods[:maxStops:maxStops], "in "+english.Plural(more, "earlier period", ""))
	}
	return "The server was stopped " + english.OxfordWordSeries(periods, "and") + "."
}

// maxGaps limits the gaps that a page lists.
const maxGaps = 50

// Notices explains to a viewer which records may be missing.
func (f Found) Notices(isAuditor bool) (notices display.Notices) {
	switch {
	case isAuditor:
		var cut display.Notices
		notices.Merge(display.FirstRows(f.Gaps, maxGaps, "gaps", &cut))
		notices.Merge(cut)
	case len(f.Gaps) > 0:
		notices.Add("Some records of this period may be missing. The audit log has the details for administrators.")
	}
	return notices
}
