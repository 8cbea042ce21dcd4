package web

import (
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// pulledDays is the number of days before today that the lists of pullers cover.
const pulledDays = 30

// PulledBy describes the clients that have recently pulled an image, one of its platforms, an index
// that lists it, or a copy.
type PulledBy struct {
	TracedImage
	Pullers  []auditsearch.Puller `json:"pullers"` // the most recent first
	Coverage auditsearch.Coverage `json:"coverage"`
}

func (h *Handler) pulledBy(r *route.Request) (*route.Page, error) {
	reference := r.PathValue("reference")
	repository, _, _ := inspect.SplitReference(reference)
	isVisible := r.Viewer.MayPull(repository) || r.Viewer.MayAudit()
	switch {
	case images.CheckRepository(repository) != nil || !isVisible:
		return nil, route.NotFound("There is no such image, or you may not see it.")
	case h.opt.Tokens == nil:
		return nil, route.NotFound("A registry without logins does not record who pulls.")
	case !r.Viewer.MaySeePullers(repository):
		return nil, route.NewProblem(http.StatusForbidden, "Seeing who has pulled an image requires the audit permission, or pull and delete in its repository.")
	}
	image, uses, err := h.trace(r, h.opt.Search.Copies, nil)
	if err != nil {
		return nil, err
	}
	v := &PulledBy{TracedImage: image}
	v.Pullers, v.Coverage, err = h.findPullers(r, formsOf(image.Digest, uses.Platforms, uses.Copies), &v.Notices)
	if err != nil {
		return nil, err
	}
	return v.page(r, "Who has pulled ", "pulledby.html", v), nil
}

// formsOf says for each digest by which a client can pull one of the images whether it is an index.
func formsOf(d digest.Digest, platforms []digest.Digest, lists ...[]search.UsedImage) map[digest.Digest]bool {
	isIndex := map[digest.Digest]bool{d: len(platforms) > 0}
	for _, platform := range platforms {
		isIndex[platform] = false
	}
	for _, image := range slices.Concat(lists...) {
		isIndex[image.Digest] = image.IsIndex
		for _, index := range image.Indexes {
			isIndex[index.Digest] = true
		}
	}
	return isIndex
}

// findPullers searches the trail for the pulls that the viewer may see.
func (h *Handler) findPullers(r *route.Request, forms map[digest.Digest]bool, notices *display.Notices) (pullers []auditsearch.Puller, _ auditsearch.Coverage, _ error) {
	before, err := continuationOf(r)
	if err != nil {
		return nil, auditsearch.Coverage{}, err
	}
	q := auditsearch.PullQuery{
		IsIndex: forms, Visible: r.Viewer.MaySeePullers, IsDetailed: r.Viewer.MayAudit(),
		Since: h.opt.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -pulledDays), Before: before,
	}
	found, err := h.searchTrail(r.Context(), func() (found auditsearch.Found, err error) {
		pullers, found, err = h.opt.AuditSearch.PulledBy(r.Context(), q)
		return found, err
	})
	if !found.Coverage.Next.IsZero() {
		notices.Add(stoppedEarly)
	}
	notices.Merge(found.Notices(q.IsDetailed))
	return pullers, found.Coverage, err
}
