package web

import (
	"errors"
	"net/http"
	"net/url"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Move describes the current image of a tag, and the earlier image that it would point to.
//
// It is the confirmation page for moving a tag back to an earlier image.
type Move struct {
	Repository string     `json:"repository"`
	Tag        string     `json:"tag"`
	Now        TagVersion `json:"now"`
	Then       TagVersion `json:"then"`
}

// confirmMove shows the current and the earlier image of a tag.
func (h *Handler) confirmMove(r *route.Request) (*route.Page, error) {
	v := &Move{Repository: r.Query("repository"), Tag: r.Query("tag")}
	if err := r.CheckChange(access.ActionUndelete, v.Repository); err != nil {
		return nil, err
	}
	versions, err := h.history(r.Context(), v.Repository, v.Tag, true)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(versions, func(t TagVersion) bool { return t.Restorable && string(t.Digest) == r.Query("version") })
	if i < 0 {
		return nil, route.NewProblem(http.StatusConflict, v.Tag+" cannot be moved to this image. It already points to it, never pointed to it, or the image can no longer be restored.")
	}
	v.Now, v.Then = versions[0], versions[i]
	return &route.Page{Title: "Move " + v.Tag + " back", Section: "repositories", Template: "move.html", View: v}, nil
}

// move points a tag back to an earlier image. The optional form field "now" holds the tag's current
// digest as the confirmation page showed it. If the tag has changed since then, move fails.
func (h *Handler) move(r *route.Request, repository string) (*route.Page, error) {
	tag := r.PostForm.Get("tag")
	version := digest.Digest(r.PostForm.Get("version"))
	seen := digest.Digest(r.PostForm.Get("now"))
	before, err := h.opt.Images.Tag(r.Context(), repository, tag)
	if err != nil && !errors.Is(err, images.ErrTagUnknown) {
		return nil, err
	}
	if seen != "" && seen != before.Digest {
		return nil, route.NewProblem(http.StatusConflict, tag+" has changed since you opened the page. Check its current image, and then try again.")
	}
	got, err := h.operator(r).Restore(r.Context(), images.Undelete{
		Repository: repository, Tag: tag, Digest: version, IfDeleted: before.Digest == "", IfMatch: before.Digest,
	})
	if err != nil {
		return nil, err
	}
	result := newRestoreResult(repository, got)
	result.Previous = before.Digest
	if before.Digest == "" {
		return h.restored(r, imagePath(repository, tag, ""), repository, []images.Undeleted{got}, false).WithResult(result), nil
	}
	return h.redirect(r.Context(), imagePath(repository, tag, ""), url.Values{
		"done": {doneMoved}, "repository": {repository}, "tag": {tag}, "version": {string(before.Digest)}, "now": {string(version)},
	}).WithResult(result), nil
}
