package web

import (
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// DerivedPage describes a page of the tagged images that are built on an image, from the
// repositories that the user may pull.
type DerivedPage struct {
	ShownImage
	search.DerivedImages
	Paging
}

func (h *Handler) derived(r *route.Request) (*route.Page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.Query("platform"))
	if err != nil {
		return nil, err
	}
	config, err := h.inspector.ReadConfig(r.Context(), t.Repository, t.Image)
	if err != nil {
		return nil, unknownDerived(inspect.WhyUnreadable(err))
	}
	if !t.ImageWasRead() {
		return nil, unknownDerived("its manifest for this platform is not stored, or cannot be read")
	}
	rows := r.Rows(pageSize, 10*pageSize)
	first := r.PageIndex() * rows
	found, err := h.opt.Search.Derived(searchContext(r), config.RootFS.DiffIDs, r.Viewer.MayPull, first, rows)
	if err != nil {
		return nil, err
	}
	v := &DerivedPage{ShownImage: shownImage(t), DerivedImages: *found, Paging: pages(r.URL.Query(), first, found.Count, rows)}
	p := &route.Page{Title: "Images built on " + t.Reference(), Section: "repositories", Template: "derived.html", View: v}
	p.Unfinished = found.PendingRepositories > 0 && !r.WantsFullResult()
	return p, nil
}

func unknownDerived(reason string) error {
	return route.NewProblem(http.StatusConflict, "The images that are built on this one are unknown. Its configuration was not read, because "+reason+".")
}

// baseWait returns how long an image's page waits for the search index. Even a script waits only
// briefly, because it may not need the base.
func baseWait(r *route.Request) time.Duration {
	if r.WantsJSON() {
		return 2 * time.Second
	}
	return listWait
}
