package web

import (
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Deleted describes the deletions that the user can undo.
//
// It is the page with the deleted images that the viewer can restore.
type Deleted struct {
	Images []DeletedImage `json:"images"`
	More   bool           `json:"more,omitempty"` // older deletions are not listed
	// When the list was read. Absent while it is still being read.
	//
	// The list lacks any deletions that other machines have performed since then.
	Read    time.Time       `json:"read,omitzero"`
	Notices display.Notices `json:"notices,omitempty"` // says what was cut or could not be read
	Reading bool            `json:"-"`                 // a refresh is in progress
}

// DeletedImage describes a deleted image or repository.
//
// It describes one deletion: of an image with its tags, of a whole repository, or of a repository's
// untagged images.
type DeletedImage struct {
	Repository string   `json:"repository"`
	Tags       []string `json:"tags,omitempty"`
	// Absent for a whole repository, and for a cleanup.
	Digest  digest.Digest `json:"digest,omitempty"`  // empty for a repository, and for a cleanup
	Cleanup string        `json:"cleanup,omitempty"` // the ID of a cleanup of untagged images, for /ui/untagged/restore
	Images  int           `json:"images"`            // the number of deleted manifests
	Deleted time.Time     `json:"deleted,omitzero"`
	By      string        `json:"by,omitempty"`
	// The end of the restore period.
	//
	// It is zero if only a tag was deleted, because the tag can be restored for as long as its
	// image exists. It is also zero if the image has been removed permanently.
	Until time.Time `json:"until,omitzero"`
}

// shownDeleted limits the number of deleted images on the page.
const shownDeleted = 200

func (h *Handler) deletedImages(r *route.Request) (*route.Page, error) {
	now := h.reports.Deleted.Get(r.Context(), maxWait(r, listWait))
	if now.Err != nil && now.At.IsZero() {
		return nil, now.Err
	}
	v := &Deleted{Images: []DeletedImage{}, Read: now.At, Reading: now.Old || now.At.IsZero()}
	if now.Err != nil {
		v.Notices.Add("The list could not be refreshed, so recent deletions may be missing.")
	}
	for _, d := range now.Value {
		if !r.Viewer.MayPull(d.Repository) || !r.Viewer.MayRestore(d.Repository) || !d.Until.After(h.opt.Now()) {
			continue
		}
		v.More = len(v.Images) == shownDeleted
		if v.More {
			break
		}
		v.Images = append(v.Images, DeletedImage{
			Repository: d.Repository, Tags: d.Tags, Digest: d.Digest, Images: d.Manifests, Deleted: d.Deleted, By: d.By, Until: d.Until,
			Cleanup: d.Cleanup,
		})
	}
	// The cache holds at most reports.MaxDeleted deletions for the entire registry. If it is full,
	// older deletions may be missing, however few this viewer sees.
	v.More = v.More || len(now.Value) >= reports.MaxDeleted
	return &route.Page{Title: "Deleted", Section: "deleted", Template: "deleted.html", View: v}, nil
}
