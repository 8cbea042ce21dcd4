package imageadmin

import (
	"context"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// DeletionList is the JSON output of "ls --deleted".
type DeletionList struct {
	Deletions []ListedDeletion `json:"deletions"` // up to 10,000, newest first
	More      bool             `json:"more"`      // older deletions are not listed
}

// ListedDeletion describes a deleted image or repository.
//
// It is a deletion that can be undone: of an image with its tags, of a tag alone, of a whole
// repository, or of a repository's untagged images.
type ListedDeletion struct {
	Repository string   `json:"repository"`
	Tags       []string `json:"tags,omitempty"`
	// Absent for a whole repository, and for a cleanup.
	Digest  digest.Digest `json:"digest,omitempty"`  // "" for a repository, and for a cleanup
	Cleanup string        `json:"cleanup,omitempty"` // the ID of a cleanup of untagged images, for /ui/untagged/restore
	Images  int           `json:"images"`            // the number of deleted manifests
	Deleted time.Time     `json:"deleted"`
	By      string        `json:"by,omitempty"`
	Until   time.Time     `json:"until"` // the end of the restore period
}

// maxDeletions limits a DeletionList. Tests lower it.
var maxDeletions = 10_000

// Deleted lists the deletions that can be undone in the visible repositories. If within is not "",
// it lists only those in the repository of that name, and in the repositories below it.
func (o Operator) Deleted(ctx context.Context, within string) (*DeletionList, error) {
	stored := within
	if within != "" {
		stored = o.resolve(within).Repository
	}
	found, err := usage.New(o.Store).DeletedIn(ctx, func(repository string) bool {
		isSelected := within == "" || repository == stored || strings.HasPrefix(repository, within+"/")
		return isSelected && o.isVisible(repository)
	})
	if err != nil {
		return nil, err
	}
	list := &DeletionList{Deletions: []ListedDeletion{}}
	for _, d := range found {
		if !d.Until.After(time.Now()) {
			continue
		}
		if len(list.Deletions) == maxDeletions {
			list.More = true
			break
		}
		list.Deletions = append(list.Deletions, ListedDeletion{
			Repository: d.Repository, Tags: d.Tags, Digest: d.Digest, Cleanup: d.Cleanup, Images: d.Manifests,
			Deleted: d.Deleted.UTC(), By: d.By, Until: d.Until.UTC(),
		})
	}
	return list, nil
}
