package web

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/delay"
)

// WaitingImages lists the images to which upstream tags have moved, but which the pull-through
// cache does not serve yet because the configured delay has not passed.
type WaitingImages struct {
	Images  []delay.Image `json:"images"`
	Notices Notices       `json:"notices,omitempty"`
}

func (h *Handler) waiting(r *request) (*page, error) {
	if h.opt.Waiting == nil {
		return nil, notFound("This registry delays no tags. The setting delay in mirror.registries does that.")
	}
	v, err := h.waitingIn(r, "")
	if err != nil {
		return nil, err
	}
	return &page{Title: "Waiting", Section: "waiting", template: "waiting.html", view: v}, nil
}

// waitingIn returns the images of a repository that the pull-through cache is still delaying,
// limited to those that the viewer may pull. An empty name selects all repositories.
func (h *Handler) waitingIn(r *request, repository string) (v WaitingImages, err error) {
	if h.opt.Waiting == nil {
		return v, nil
	}
	v.Images, err = h.opt.Waiting(r.Context(), repository)
	v.Images = slices.DeleteFunc(v.Images, func(i delay.Image) bool { return !r.viewer.mayPull(i.Repository) })
	if !r.wantsJSON() {
		v.Images = firstRows(v.Images, maxRows, "waiting images", &v.Notices)
	}
	return v, err
}
