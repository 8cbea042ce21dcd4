package web

import (
	"errors"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// pulledDays is the number of days before today that "Pulled by" covers.
const pulledDays = 30

// PulledBy describes the clients that have recently pulled an image or one of its platforms.
type PulledBy struct {
	Repository string               `json:"repository"`
	Tag        string               `json:"tag,omitempty"`
	Digest     digest.Digest        `json:"digest"`
	Pullers    []auditsearch.Puller `json:"pullers"` // the most recent first
	Coverage   auditsearch.Coverage `json:"coverage"`
	Notices    display.Notices      `json:"notices,omitempty"`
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
	t, err := h.inspector.Resolve(r.Context(), reference, "")
	isDeleted := errors.Is(err, images.ErrManifestUnknown) || (t.Tag == "" && errors.Is(err, images.ErrNameUnknown))
	if err != nil && !isDeleted {
		return nil, err
	}
	q := auditsearch.PullQuery{
		Repository: repository, Digests: []digest.Digest{t.Digest}, IsDetailed: r.Viewer.MayAudit(),
		Since: time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -pulledDays),
	}
	if q.Before, err = continuationOf(r); err != nil {
		return nil, err
	}
	for _, p := range t.Platforms {
		q.Digests = append(q.Digests, p.Digest)
	}
	v := &PulledBy{Repository: repository, Tag: t.Tag, Digest: t.Digest, Pullers: []auditsearch.Puller{}, Notices: t.Notices}
	found, err := h.searchTrail(r.Context(), func() (auditsearch.Found, error) {
		pullers, found, err := h.opt.AuditSearch.PulledBy(r.Context(), q)
		v.Pullers = append(v.Pullers, pullers...)
		return found, err
	})
	if err != nil {
		return nil, err
	}
	v.Coverage = found.Coverage
	if isDeleted {
		v.Notices.Add("This image is no longer stored, so the pulls of its platforms are not listed.")
	}
	if !found.Coverage.Next.IsZero() {
		v.Notices.Add(stoppedEarly)
	}
	v.Notices.Merge(found.Notices(q.IsDetailed))
	return &route.Page{Title: "Who has pulled " + reference, Section: "repositories", Template: "pulledby.html", View: v}, nil
}
