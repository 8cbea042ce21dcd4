package web

import (
	"errors"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Gone describes a deleted tag or image. Only users who may restore it get this document.
//
// Only viewers with permission to restore images see it.
type Gone struct {
	route.Problem
	Deleted DeletedImage `json:"deleted"`
	// The restore period has not ended.
	MayRestore bool            `json:"may_restore"`
	Block      *denylist.Entry `json:"-"` // the block that prevents a restore, or nil
}

func gonePage(title string, deleted *DeletedImage, mayRestore bool, block *denylist.Entry) *route.Page {
	v := &Gone{Problem: *route.NotFound(title + " was deleted."), Deleted: *deleted, MayRestore: mayRestore && block == nil, Block: block}
	return &route.Page{Title: title, Section: "repositories", Template: "gone.html", View: v, Status: http.StatusNotFound}
}

// goneTag returns the page that says when a tag was deleted. If the tag never existed, it returns
// the argument errUnknown, which is the caller's "not found" error.
func (h *Handler) goneTag(r *route.Request, repository, tag string, errUnknown error) (*route.Page, error) {
	versions, err := h.tagVersions(r.Context(), repository, tag)
	if errors.Is(err, images.ErrTagUnknown) {
		return nil, errUnknown
	}
	if err != nil {
		return nil, err
	}
	deleted := &DeletedImage{Repository: repository, Tags: []string{tag}, Deleted: versions[0].Set, By: versions[0].By}
	mayRestore := false
	if i := slices.IndexFunc(versions, func(v images.TagVersion) bool { return v.Digest != "" }); i >= 0 {
		last := versions[i]
		deleted.Digest, deleted.Until = last.Digest, last.Until
		mayRestore = last.There || last.Until.After(h.opt.Now())
		if !last.There {
			deleted.Images = 1
		}
	}
	block, err := h.blockOf(r.Context(), imageRef{repository, tag, deleted.Digest})
	if err != nil {
		return nil, err
	}
	return gonePage(repository+":"+tag, deleted, mayRestore, block), nil
}

// goneImage returns the page that says when an image was deleted. If no deletion of the image is
// known, it returns the argument errUnknown, which is the caller's "not found" error.
func (h *Handler) goneImage(r *route.Request, repository string, d digest.Digest, errUnknown error) (*route.Page, error) {
	deleted := &DeletedImage{Repository: repository, Digest: d, Images: 1}
	title := repository + "@" + display.Short(d)
	block, err := h.blockOf(r.Context(), imageRef{repository: repository, digest: d})
	if err != nil {
		return nil, err
	}
	if block != nil {
		return gonePage(title, deleted, false, block), nil
	}
	plan, err := h.opt.Images.Undelete(r.Context(), images.Undelete{Repository: repository, Digest: d, DryRun: true})
	if errors.Is(err, images.ErrBlocked) {
		return gonePage(title, deleted, false, &denylist.Entry{Image: denylist.ImageName(d)}), nil
	}
	tooLate := errors.Is(err, images.ErrTooLate)
	if err != nil && !tooLate {
		if known := r.Explain(err); known.Status >= http.StatusInternalServerError {
			return nil, known
		}
		return nil, errUnknown
	}
	if plan.Until.After(h.opt.Now()) { // A running image outlasts its restore period.
		deleted.Until = plan.Until
	}
	// Find out who deleted the image, and when. If the image had a tag, prefer the history of that
	// tag, because the cached list of deletions may be out of date.
	if tags := slices.DeleteFunc(plan.Tags, func(tag string) bool { return images.AttachedTo(tag) != "" }); len(tags) > 0 {
		versions, err := h.opt.Images.History(r.Context(), repository, tags[0])
		if err != nil {
			return nil, err
		}
		deleted.Deleted, deleted.By = versions[0].Set, versions[0].By
	} else if !tooLate {
		list := h.reports.Deleted.Get(r.Context(), maxWait(r, listWait)).Value
		if i := slices.IndexFunc(list, func(o usage.DeletedImage) bool { return o.Repository == repository && o.Digest == d }); i >= 0 {
			deleted.Deleted, deleted.By = list[i].Deleted, list[i].By
		}
	}
	return gonePage(title, deleted, !tooLate, nil), nil
}
