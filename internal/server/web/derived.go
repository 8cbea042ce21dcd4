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
	// What is built on the tag's earlier images, and needs a rebuild. Absent for a digest, and for
	// a tag that is deleted or has never moved.
	Rebuilds *search.Rebuilds `json:"rebuilds,omitempty"`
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
		if err := h.addRebuilds(r, v, t); err != nil {
			return nil, err
		}
	}
	p := &route.Page{Title: "Images built on " + t.Reference(), Section: "repositories", Template: "derived.html", View: v}
	isPending := found.PendingRepositories > 0 || (v.Rebuilds != nil && v.Rebuilds.Pending)
	p.Unfinished = isPending && !r.WantsFullResult()
	return p, nil
}

// addRebuilds fills in what follows from the history of the tag t.
func (h *Handler) addRebuilds(r *route.Request, v *DerivedPage, t *inspect.Target) error {
	versions, err := h.tagVersions(r.Context(), t.Repository, t.Tag)
	if err != nil {
		return err
	}
	earlier := slices.DeleteFunc(versions, func(e images.TagVersion) bool { return e.Digest == "" || e.Digest == t.Digest })
	if i := slices.IndexFunc(earlier, func(e images.TagVersion) bool { return e.There || e.Until.After(h.opt.Now()) }); i >= 0 {
		v.Earlier = earlier[i].Digest
	}
	if len(earlier) == 0 || v.Deleted {
		return nil
	}
	base := images.ImageRef{Repository: t.Repository, Tag: t.Tag, Digest: t.Digest}
	v.Rebuilds, err = h.opt.Search.Rebuilds(searchContext(r), base, t.Shown, r.Viewer.MayPull)
	return err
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
