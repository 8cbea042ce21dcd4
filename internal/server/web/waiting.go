package web

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// WaitingImages describes the waiting images in the repositories that the client may pull. Those of
// a tag are adjacent, the oldest first.
//
// It lists new upstream images that the pull-through cache does not serve yet. An upstream tag has
// moved to each of these images, but the cache follows such a move only after a configured delay.
type WaitingImages struct {
	Images  []delay.Image   `json:"images"`
	Notices display.Notices `json:"notices,omitempty"`

	blocks *denylist.List
}

// IsBlocked reports whether a waiting image will never be served, because it is blocked.
func (v WaitingImages) IsBlocked(i delay.Image) bool {
	return v.blocks.OfName(denylist.Place{Repository: i.Repository, Tag: i.Tag, IsCached: true}, i.Digest) != nil
}

func (h *Handler) waiting(r *route.Request) (*route.Page, error) {
	if h.opt.Waiting == nil {
		return nil, route.NotFound("This registry delays no tags. The setting delay in mirror.registries does that.").WithCode(apicode.NoDelay)
	}
	v, err := h.waitingIn(r, "")
	if err != nil {
		return nil, err
	}
	return &route.Page{Title: "Delayed tags", Section: "waiting", Template: "waiting.html", View: v}, nil
}

// waitingIn returns the images of a repository that wait for the pull-through cache's delay to pass
// (see WaitingImages). If repository is "", it covers all repositories. The result includes only
// images that the viewer may pull.
func (h *Handler) waitingIn(r *route.Request, repository string) (v WaitingImages, err error) {
	if h.opt.Waiting == nil {
		return v, nil
	}
	all, err := h.opt.Waiting(r.Context(), repository)
	if err != nil {
		return v, err
	}
	v.Images = slices.DeleteFunc(all, func(i delay.Image) bool { return !r.Viewer.MayPull(i.Repository) })
	if hidden := len(all) - len(v.Images); hidden > 0 && r.Viewer.Admin {
		v.Notices.Add("The list omits %s that you may not pull.", many(hidden, "waiting image"))
	}
	v.blocks = h.denylist(r.Context())
	undelayed, err := h.opt.Mirror.Undelayed(r.Context(), v.Images)
	v.Notices.Merge(undelayed)
	if !r.WantsJSON() {
		v.Images = display.FirstRows(v.Images, maxRows, "waiting images", &v.Notices)
	}
	return v, err
}
