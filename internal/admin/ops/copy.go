package ops

import (
	"fmt"
	"strconv"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
)

// Copy copies an image with its platforms and attachments to another repository.
var Copy = Op[CopyRequest, Copied]{"copy"}

// CopyRequest names one image, and its copy.
type CopyRequest struct {
	// REPOSITORY[:TAG][@DIGEST], with a tag or a digest. A digest selects the image.
	Source string `json:"source" param:"required"`
	// REPOSITORY[:TAG]. The default tag is that of the source, if it has one.
	Destination string `json:"destination" param:"required"`
	DryRun      bool   `json:"dry_run,omitempty"` // read everything, but write nothing
	// Write everything but the tag, and set that only if the destination's enforced pull rules
	// accept the copy for a client without exemptions. A refusal gets 409, and an open verdict 202.
	IfAccepted bool `json:"if_accepted,omitempty"`
	// A digest. The request gets 409 if the tag has an image other than this one, or the copy
	// itself.
	Replaces string `json:"replaces,omitempty"`
	// Batch holds the images that the page copies, in JSON. Source is then their repository.
	Batch *string `json:"-" form:"batch"`
	// Selected names the images of a new Batch that the viewer has left selected.
	Selected []string `json:"-" form:"selected"`
	// Choice is "move" or "skip", for a tag of the Batch that the pull rules hold back.
	Choice *string `json:"-" form:"choice"`
}

// Copied describes the copy of an image.
type Copied struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	// 0 unless the image is an index.
	Platforms   int `json:"platforms"`
	Attachments int `json:"attachments"`
	// The destination had the image, its tags, and its attachments already, so nothing is written.
	Unchanged bool          `json:"unchanged,omitempty"`
	Previous  digest.Digest `json:"previous,omitempty"` // the other image that the tag pointed to before the request
	// The destination's attached tags that were not moved, because they have entries that the
	// source lacks.
	Kept []string `json:"kept,omitempty"`
	// Why a client without exemptions cannot pull the copy. A dry run omits it.
	Refused string `json:"refused,omitempty"`
	// Why the pull rules cannot decide yet. Only the status 202 has it.
	//
	// It is set only under IfAccepted. The tag is then unchanged, and the caller repeats the
	// request, with Digest in its source, and Previous or Digest as Replaces.
	Waiting   string   `json:"waiting,omitempty"`
	Upcoming  string   `json:"upcoming,omitempty"`   // when and why a pull rule will begin to refuse the copy
	PullRules []string `json:"pull_rules,omitempty"` // the destination's enforced pull rules
	// The retention rules that delete tags in the destination. Only a dry run has them.
	Retention []string `json:"retention,omitempty"`
	// The retention rules whose budget of bytes the destination shares. Only a dry run has them.
	Budgets []string `json:"budgets,omitempty"`
	// Why a quota would refuse the copy. Only a dry run has it.
	OverQuota string `json:"over_quota,omitempty"`
	// Further warnings for people.
	//
	// Their wording is the same for all images of a repository.
	Notes     []string `json:"notes,omitempty"`
	Published bool     `json:"published,omitempty"` // the copy can be pulled without a login, unlike its source
	Immutable bool     `json:"immutable,omitempty"` // a rule makes the tag immutable
	DryRun    bool     `json:"dry_run,omitempty"`
}

// Contents returns a text such as "2 platforms, 3 attachments".
func (c Copied) Contents() string {
	attachments := "no attachments"
	if c.Attachments > 0 {
		attachments = english.Plural(c.Attachments, "attachment", "")
	}
	if c.Platforms == 0 {
		return attachments
	}
	return english.Plural(c.Platforms, "platform", "") + ", " + attachments
}

// Warnings returns a clause for each way in which the copy may not work as the source does. It
// omits Notes.
func (c Copied) Warnings() (list []string) {
	if len(c.Kept) > 0 {
		kept := c.Kept[0]
		if len(c.Kept) > 1 {
			kept += fmt.Sprintf(" (and %d more)", len(c.Kept)-1)
		}
		list = append(list, "the destination keeps its own "+kept+", which has signatures or other entries that the source lacks")
	}
	for _, warning := range []string{c.Refused, c.Upcoming, c.OverQuota} {
		if warning != "" {
			list = append(list, warning)
		}
	}
	return list
}

// DescribePullRules returns a text such as `the pull rules "signed" and "scanned"`.
func DescribePullRules(names []string) string { return describeRules("pull", names) }

// DescribeRetention returns a text such as `the retention rule "releases"`.
func DescribeRetention(names []string) string { return describeRules("retention", names) }

func describeRules(kind string, names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return "the " + kind + " " + english.PluralWord(len(names), "rule", "") + " " + english.OxfordWordSeries(quoted, "and")
}
