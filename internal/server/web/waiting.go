package web

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

// WaitingImages lists new upstream images that the pull-through cache does not serve yet. An
// upstream tag has moved to each of these images, but the cache follows such a move only after a
// configured delay.
type WaitingImages struct {
	Images  []delay.Image `json:"images"`
	Notices Notices       `json:"notices,omitempty"`
	// Base is the path of /ui/ for the buttons, or "" if the viewer may not use them.
	Base string `json:"-"`
}

func (h *Handler) waiting(r *request) (*page, error) {
	if h.opt.Waiting == nil {
		return nil, notFound("This registry delays no tags. The setting delay in mirror.registries does that.")
	}
	v, err := h.waitingIn(r, "")
	if err != nil {
		return nil, err
	}
	return &page{Title: "Delayed tags", Section: "waiting", template: "waiting.html", view: v}, nil
}

// waitingIn returns the images of a repository that wait for the pull-through cache's delay to pass
// (see WaitingImages). If repository is "", it covers all repositories. The result includes only
// images that the viewer may pull.
func (h *Handler) waitingIn(r *request, repository string) (v WaitingImages, err error) {
	if h.opt.Waiting == nil {
		return v, nil
	}
	all, err := h.opt.Waiting(r.Context(), repository)
	if err != nil {
		return v, err
	}
	v.Images = slices.DeleteFunc(all, func(i delay.Image) bool { return !r.viewer.mayPull(i.Repository) })
	if hidden := len(all) - len(v.Images); hidden > 0 && r.viewer.Admin {
		v.Notices.add("The list omits %s that you may not pull.", many(hidden, "waiting image"))
	}
	undelayed, err := h.opt.Mirror.Undelayed(r.Context(), v.Images)
	v.Notices.merge(undelayed)
	if r.viewer.MayAdminister() {
		v.Base = h.Base(r.Request)
	}
	if !r.wantsJSON() {
		v.Images = firstRows(v.Images, maxRows, "waiting images", &v.Notices)
	}
	return v, err
}
