package web

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// Deleted lists what the viewer can restore.
type Deleted struct {
	Images []DeletedImage `json:"images"`
	// More says that there are others, deleted earlier.
	More bool `json:"more,omitempty"`
	// Read is when the list was read; what was deleted elsewhere since then is
	// missing. Zero: it is still being read.
	Read    time.Time `json:"read,omitzero"`
	Notices Notices   `json:"notices,omitempty"`
	Reading bool      `json:"-"` // a newer list follows
}

// DeletedImage is a deleted image with its tags, or a whole repository.
type DeletedImage struct {
	Repository string        `json:"repository"`
	Tags       []string      `json:"tags,omitempty"`
	Digest     digest.Digest `json:"digest,omitempty"` // "": the whole repository
	Images     int           `json:"images"`
	Deleted    time.Time     `json:"deleted,omitzero"`
	By         string        `json:"by,omitempty"`
	Until      time.Time     `json:"until,omitzero"` // it can be restored at least so long; zero: as long as the image is there
}

const (
	deletedAge = time.Minute
	// maxDeleted bounds the deleted images that are remembered, and shownDeleted
	// those on the page.
	maxDeleted   = 5000
	shownDeleted = 200
)

func (h *Handler) readDeleted(ctx context.Context) ([]gc.DeletedImage, error) {
	return h.opt.Collector.Deleted(ctx, maxDeleted)
}

func (h *Handler) deletedImages(r *request) (*page, error) {
	now := h.deleted.get(r.Context(), r.patience(listPatience))
	if now.Err != nil && now.At.IsZero() {
		return nil, now.Err
	}
	v := &Deleted{Images: []DeletedImage{}, Read: now.At, Reading: now.Old || now.At.IsZero()}
	if now.Err != nil {
		v.Notices.add("The list could not be refreshed, so recent deletions may be missing.")
	}
	for _, d := range now.Value {
		if !r.viewer.mayPull(d.Repository) || !r.viewer.mayRestore(d.Repository) || !d.Until.After(h.opt.Now()) {
			continue
		}
		if v.More = len(v.Images) == shownDeleted; v.More {
			break
		}
		v.Images = append(v.Images, DeletedImage{
			Repository: d.Repository, Tags: d.Tags, Digest: d.Digest, Images: d.Manifests, Deleted: d.Deleted, By: d.By, Until: d.Until,
		})
	}
	// The list was cut before it was filtered for this viewer.
	v.More = v.More || len(now.Value) >= maxDeleted
	return &page{Title: "Deleted", Section: "deleted", template: "deleted.html", view: v}, nil
}
