package ops

import (
	"fmt"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"
)

// Copy copies an image with its platforms and attachments to another repository.
var Copy = Op[CopyRequest, Copied]{"copy"}

// CopyRequest names one image, and its copy.
type CopyRequest struct {
	// Source is REPOSITORY[:TAG][@DIGEST], with a tag or a digest. A digest selects the image.
	Source string `json:"source" param:"required"`
	// Destination is REPOSITORY[:TAG]. The default tag is that of the source, if it has one.
	Destination string `json:"destination" param:"required"`
	DryRun      bool   `json:"dry_run,omitempty"`
	// Batch holds the images that the page copies, in JSON. Source is then their repository.
	Batch *string `json:"-" form:"batch"`
}

// Copied describes the copy of an image.
type Copied struct {
	Repository  string        `json:"repository"`
	Tag         string        `json:"tag,omitempty"`
	Digest      digest.Digest `json:"digest"`
	Platforms   int           `json:"platforms"` // 0 unless the image is an index
	Attachments int           `json:"attachments"`
	// Previous is the other image that the tag pointed to before, or "".
	Previous digest.Digest `json:"previous,omitempty"`
	// Kept lists the destination's attached tags that were not moved, because they have entries
	// that the source lacks.
	Kept []string `json:"kept,omitempty"`
	// Refused says why a client without exemptions cannot pull the copy. A dry run leaves it empty.
	Refused string `json:"refused,omitempty"`
	// Published means that the copy can be pulled without a login, unlike its source.
	Published bool `json:"published,omitempty"`
	Immutable bool `json:"immutable,omitempty"` // a rule makes the tag immutable
	DryRun    bool `json:"dry_run,omitempty"`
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

// Warnings returns a clause for each way in which the copy may not work as the source does.
func (c Copied) Warnings() (list []string) {
	if len(c.Kept) > 0 {
		kept := c.Kept[0]
		if len(c.Kept) > 1 {
			kept += fmt.Sprintf(" (and %d more)", len(c.Kept)-1)
		}
		list = append(list, "the destination keeps its own "+kept+", which has signatures or other entries that the source lacks")
	}
	if c.Refused != "" {
		list = append(list, c.Refused)
	}
	return list
}
