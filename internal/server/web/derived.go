package web

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// DerivedPage describes a page of the tagged images that are built on an image, from the
// repositories that the user may pull. Unless a platform is selected, it covers all platforms of an
// index, and its digest is the index's.
type DerivedPage struct {
	ShownImage
	Deleted bool `json:"deleted,omitempty"` // the image or its tag is deleted, but restorable
	// The image that the tag named before, if that is stored or restorable.
	Earlier digest.Digest `json:"earlier,omitempty"`
	search.DerivedImages
	Paging
}

func (h *Handler) derived(r *route.Request) (*route.Page, error) {
	platform := r.Query("platform")
	t, err := h.target(r, r.PathValue("reference"), platform)
	isDeleted := errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown)
	if isDeleted {
		err = h.resolveDeleted(r.Context(), t, platform)
	}
	if err != nil {
		return nil, err
	}
	digests := selectDerivedPlatforms(t, platform)
	rows := r.Rows(pageSize, 10*pageSize)
	first := r.PageIndex() * rows
	found, err := h.opt.Search.Derived(searchContext(r), t.Repository, digests, r.Viewer.MayPull, first, rows)
	if err != nil {
		return nil, err
	}
	if len(found.Unknown) == len(digests) {
		return nil, route.NewProblem(http.StatusConflict, "The images that are built on this one are unknown, because its manifest or configuration is not stored, or cannot be read.")
	}
	for _, p := range t.Platforms {
		if slices.Contains(found.Unknown, p.Digest) {
			t.Notices.Add("The list omits what is built on %s, because that platform's manifest or configuration is not stored, or cannot be read.", p.Name)
		}
	}
	for i, image := range found.Images {
		block, err := h.blockOf(r.Context(), imageRef{image.Repository, image.Tag, image.Digest})
		if err != nil {
			return nil, err
		}
		found.Images[i].Blocked = block != nil
	}
	v := &DerivedPage{ShownImage: shownImage(t), Deleted: isDeleted, DerivedImages: *found, Paging: pages(r.URL.Query(), first, found.Count, rows)}
	if t.Tag != "" {
		if v.Earlier, err = h.previousImage(r.Context(), t); err != nil {
			return nil, err
		}
	}
	p := &route.Page{Title: "Images built on " + t.Reference(), Section: "repositories", Template: "derived.html", View: v}
	p.Unfinished = found.PendingRepositories > 0 && !r.WantsFullResult()
	return p, nil
}

// previousImage returns the image that a tag named before the shown one, or "". After a patch, that
// image has the list of what to rebuild.
func (h *Handler) previousImage(ctx context.Context, t *inspect.Target) (digest.Digest, error) {
	versions, err := h.tagVersions(ctx, t.Repository, t.Tag)
	for _, v := range versions {
		isAvailable := v.There || v.Until.After(h.opt.Now())
		if isAvailable && v.Digest != t.Digest {
			return v.Digest, nil
		}
	}
	return "", err
}

// selectDerivedPlatforms returns the images that the page covers. Without a requested platform,
// those are all platforms of an index, and t then has no selected one.
func selectDerivedPlatforms(t *inspect.Target, platform string) (digests []digest.Digest) {
	if len(t.Platforms) == 0 {
		return []digest.Digest{t.Digest}
	}
	coversAll := platform == "" && len(t.Platforms) > 1
	for i, p := range t.Platforms {
		if coversAll || p.Selected {
			digests = append(digests, p.Digest)
		}
		if coversAll {
			t.Platforms[i].Selected = false
			t.Shown = ""
		}
	}
	return digests
}

// resolveDeleted completes a target whose tag or manifest is deleted, if it is restorable.
func (h *Handler) resolveDeleted(ctx context.Context, t *inspect.Target, platform string) error {
	if t.Digest == "" {
		versions, err := h.opt.Images.History(ctx, t.Repository, t.Tag)
		if err != nil {
			return err
		}
		last := slices.IndexFunc(versions, func(v images.TagVersion) bool { return v.Digest != "" })
		if last < 0 {
			return images.ErrTagUnknown
		}
		t.Digest = versions[last].Digest
	}
	return h.inspector.ResolveDeleted(ctx, t, platform)
}
