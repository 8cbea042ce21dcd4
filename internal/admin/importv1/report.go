package importv1

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// Status is the result for a tag.
type Status string

// The possible results.
const (
	Imported  Status = "imported"  // the tag now points to the imported image
	Unchanged Status = "unchanged" // the tag already pointed to the image
	Kept      Status = "kept"      // the tag was left alone because a client pushed it; see Options.Overwrite
	Planned   Status = "planned"   // the tag would be imported; used only in the report of a plan
	Failed    Status = "failed"    // the import failed; see Tag.Reason
	NotDone   Status = "not done"  // the run stopped before it reached this tag
)

// Tag is the entry of a Report that describes the import of one tag.
type Tag struct {
	// From is the tag of the old registry, as namespace/name:tag.
	From string `json:"from"`
	// To is the tag of this registry, as repository:tag.
	To     string `json:"to"`
	Status Status `json:"status"`
	// Reason tells the user why the tag was not imported. It is empty if the status is Imported.
	Reason   string        `json:"reason,omitempty"`
	Warnings []string      `json:"warnings,omitempty"`
	Image    string        `json:"image,omitempty"` // the image's ID in the old registry
	Manifest digest.Digest `json:"manifest,omitempty"`
	Layers   int           `json:"layers,omitempty"` // the number of layers, including empty ones
	// Private is true if the old registry restricted access to the repository. The import does not
	// carry that restriction over, because this registry takes its access rules from its
	// configuration.
	Private bool `json:"private,omitempty"`
}

// Report is the result of a plan or a run.
type Report struct {
	DryRun   bool      `json:"dry_run"`
	Format   Format    `json:"format"`
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"`
	Tags     []*Tag    `json:"tags"`
	// Layers counts the layers of the images to import.
	Layers LayerCount `json:"layers"`
}

// LayerCount counts layers by result.
type LayerCount struct {
	Known     int   `json:"known"`     // layers that an earlier run has converted
	Converted int   `json:"converted"` // layers that this run has converted or, in a plan, will convert
	Failed    int   `json:"failed"`
	Read      int64 `json:"bytes_read"`    // bytes read from the old registry
	Written   int64 `json:"bytes_written"` // total size of the converted blobs, even of those that the registry already had
	Remaining int64 `json:"bytes_remaining"`
}

// Count returns the number of tags in the report that have the status s.
func (r *Report) Count(s Status) (n int) {
	for _, t := range r.Tags {
		if t.Status == s {
			n++
		}
	}
	return n
}

// PrivateRepositories returns the new names of the repositories that were private in the old
// registry, in the order in which they appear in r.Tags.
func (r *Report) PrivateRepositories() (list []string) {
	for _, t := range r.Tags {
		repo, _ := splitTag(t.To)
		if t.Private && (len(list) == 0 || list[len(list)-1] != repo) {
			list = append(list, repo)
		}
	}
	return list
}
