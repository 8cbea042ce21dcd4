package web

import (
	"context"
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
// that lists it, or a copy. For a tag, it also covers the earlier images and their platforms.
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
	q := auditsearch.PullQuery{IsIndex: formsOf(image.Digest, uses.Platforms, uses.Copies)}
	if err := h.addEarlierForms(r.Context(), &q, image); err != nil {
		return nil, err
	}
	v.Pullers, v.Coverage, err = h.findPullers(r, q, &v.Notices)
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

// addEarlierForms extends a query to the earlier images of a tag.
func (h *Handler) addEarlierForms(ctx context.Context, q *auditsearch.PullQuery, image TracedImage) error {
	if image.historyBegins.After(h.pulledSince()) {
		q.Tag = images.ImageRef{Repository: image.Repository, Tag: image.Tag}
	}
	for _, d := range image.Earlier {
		var platforms []inspect.Platform
		m, err := h.opt.Commands.Store.ManifestEvenIfDeleted(ctx, image.Repository, d)
		if err == nil {
			platforms = inspect.PlatformsOf(m.Document().Manifests)
		} else if images.IsUnavailable(err) { // Otherwise the manifest is gone, but its pulls are not.
			return err
		}
		q.IsIndex[d] = len(platforms) > 0
		for _, p := range platforms {
			q.IsIndex[p.Digest] = false
		}
	}
	return nil
}

func (h *Handler) pulledSince() time.Time {
	return h.opt.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -pulledDays)
}

// findPullers searches the trail for the pulls that the viewer may see. q selects the manifests.
func (h *Handler) findPullers(r *route.Request, q auditsearch.PullQuery, notices *display.Notices) (pullers []auditsearch.Puller, _ auditsearch.Coverage, _ error) {
	before, err := continuationOf(r)
	if err != nil {
		return nil, auditsearch.Coverage{}, err
	}
	q.Visible = r.Viewer.MaySeePullers
	q.IsDetailed = r.Viewer.MayAudit()
	q.Since, q.Before = h.pulledSince(), before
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
