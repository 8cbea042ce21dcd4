package gc

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
)

// Upcoming describes a tag or an untagged image that a retention rule will delete, unless somebody
// pushes or pulls.
type Upcoming struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	Rule       string        `json:"rule"`
	From       time.Time     `json:"from"` // the earliest time of the deletion
	// The bytes that the repository then no longer needs. Other repositories may share them.
	Bytes     int64 `json:"bytes"`
	PullsKeep bool  `json:"pulls_keep,omitempty"` // a pull postpones the deletion
	// It was imported or converted, and nobody has pushed or pulled it after that day.
	IsUnusedImport bool `json:"unused_import,omitempty"`
	// The deletion depends on a budget, or on the overlapping rules of a team.
	IsUncertain bool `json:"uncertain,omitempty"`
	IsDeferred  bool `json:"deferred,omitempty"` // the preview lists it too, as a deferred deletion

	isOfTeam bool
}

// Name returns REPOSITORY:TAG or REPOSITORY@DIGEST.
func (u Upcoming) Name() string {
	if u.Tag == "" {
		return u.Repository + "@" + string(u.Digest)
	}
	return u.Repository + ":" + u.Tag
}

// Outlook sums up what retention rules will delete, unless somebody pushes or pulls.
type Outlook struct {
	Tags        int       `json:"tags"`
	Manifests   int       `json:"manifests"` // the number of untagged images
	Bytes       int64     `json:"bytes"`
	From        time.Time `json:"from"`                 // the time of the first deletion
	PullsKeep   bool      `json:"pulls_keep,omitempty"` // pulls postpone all of the deletions
	IsUncertain bool      `json:"uncertain,omitempty"`  // some depend on a budget, or on the overlapping rules of a team
	// The deletions, up to a limit.
	Items []Upcoming `json:"items,omitempty"`
}

// Count returns the number of deletions.
func (o Outlook) Count() int { return o.Tags + o.Manifests }

// Add counts a deletion, and lists it unless Items has reached the limit.
func (o *Outlook) Add(u Upcoming, limit int) {
	o.PullsKeep = u.PullsKeep && (o.PullsKeep || o.Count() == 0)
	o.IsUncertain = o.IsUncertain || u.IsUncertain
	o.Bytes += u.Bytes
	if o.From = cmp.Or(o.From, u.From); u.From.Before(o.From) {
		o.From = u.From
	}
	if u.Tag == "" {
		o.Manifests++
	} else {
		o.Tags++
	}
	if len(o.Items) < limit {
		o.Items = append(o.Items, u)
	}
}

// Summary returns a predicate, such as "deletes 253 tags (1.2 GiB) from 8 February 2027, unless
// they are pulled".
func (o Outlook) Summary() string {
	var objects []string
	count := func(n int, noun string) {
		if n > 0 {
			objects = append(objects, humanize.Comma(int64(n))+" "+english.PluralWord(n, noun, ""))
		}
	}
	count(o.Tags, "tag")
	count(o.Manifests, "untagged manifest")
	verb, rescue := "deletes", "pushed again"
	if o.IsUncertain {
		verb = "may delete"
	}
	if o.PullsKeep {
		rescue = "pulled"
	}
	return fmt.Sprintf("%s %s (%s) from %s, unless %s %s", verb, strings.Join(objects, " and "), humanize.IBytes(uint64(o.Bytes)),
		o.From.UTC().Format("2 January 2006"), english.PluralWord(o.Count(), "it is", "they are"), rescue)
}
