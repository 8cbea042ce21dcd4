package web

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// traceWait limits the wait for the search index, which leaves time to search the trail.
const traceWait = 4 * time.Second

// TracedImage identifies the image whose uses a page lists.
type TracedImage struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"` // for a deleted tag, its last image
	// The other images in the tag's history, newest first.
	Earlier []digest.Digest `json:"earlier,omitempty"`
	// The repositories that are not indexed yet, or cannot be read completely. Their images and the
	// pulls of those images may be missing.
	Unsearched []string        `json:"unsearched,omitempty"`
	Notices    display.Notices `json:"notices,omitempty"`

	historyBegins time.Time // zero unless the tag may have forgotten images from before that time
}

// UsedPage describes where an image went, as far as the user may see. Its lists of images are
// sorted by repository, and include untagged images, restorable ones, and build caches.
type UsedPage struct {
	TracedImage
	// The image and its platforms in every repository, and their converted or relabeled copies.
	Copies      []search.UsedImage `json:"copies"`
	Descendants []search.UsedImage `json:"descendants"` // the images that extend a copy
	// The images with the layers and build commands of a copy, but with other settings.
	Variants []search.UsedImage `json:"variants,omitempty"`
	// The environments that run a copy or a descendant. Only a user with a login gets them.
	Environments []string `json:"environments,omitempty"`
	// The clients that have pulled a copy or a descendant in the last 30 days, the most recent
	// first.
	Pullers []auditsearch.Puller `json:"pullers,omitempty"`
	// Absent if the user may not see who has pulled any of these images.
	Coverage *auditsearch.Coverage `json:"coverage,omitempty"`
}

// ServesRelatives reports whether a block covers the image, but misses a copy or a descendant.
func (v *UsedPage) ServesRelatives() bool {
	isOwn := func(image search.UsedImage) bool { return image.Digest == v.Digest && image.Blocked }
	isServed := func(image search.UsedImage) bool { return !image.Blocked && !image.Deleted }
	return slices.ContainsFunc(v.Copies, isOwn) && slices.ContainsFunc(slices.Concat(v.Copies, v.Descendants), isServed)
}

func (h *Handler) used(r *route.Request) (*route.Page, error) {
	repository, _, _ := inspect.SplitReference(r.PathValue("reference"))
	if images.CheckRepository(repository) != nil || !r.Viewer.MayPull(repository) {
		return nil, route.NotFound("There is no such image, or you may not see it.")
	}
	a, err := h.newAssessor(r.Context(), r.Viewer)
	if err != nil {
		return nil, err
	}
	image, uses, err := h.trace(r, h.opt.Search.Uses, a.running)
	if err != nil {
		return nil, err
	}
	v := &UsedPage{TracedImage: image, Copies: pullable(r, uses.Copies), Descendants: pullable(r, uses.Descendants)}
	v.Variants = pullable(r, uses.Variants)
	a.noteHiddenRunning(&v.Notices)
	for _, p := range uses.Untraced {
		if r.Viewer.MayPull(p.Repository) && isCached(h.opt.Mirror.Cache, p.Repository) {
			v.Notices.Add(`The platform %s is not traced, because the cache lacks it. "mirror pull %s@%s" fetches it.`, p.Platform, p.Repository, p.Digest)
		} else if r.Viewer.MayPull(p.Repository) {
			v.Notices.Add("The platform %s is not traced, because it is not stored.", p.Platform)
		}
	}
	for _, image := range slices.Concat(v.Copies, v.Descendants) {
		v.Environments = append(v.Environments, image.Environments...)
	}
	slices.Sort(v.Environments)
	v.Environments = slices.Compact(v.Environments)
	if unread := pullable(r, uses.Unread); len(unread) > 0 {
		v.Notices.Add("Descendants may be missing, because the registry cannot read the configuration of %s, such as %s@%s.",
			many(len(unread), "image"), unread[0].Repository, display.Short(unread[0].Digest))
	}
	maySeePullers := func(image search.UsedImage) bool { return r.Viewer.MaySeePullers(image.Repository) }
	hasPullers := r.Viewer.MaySeePullers(repository) || slices.ContainsFunc(slices.Concat(uses.Copies, uses.Descendants), maySeePullers)
	if h.opt.Tokens != nil && hasPullers {
		v.Coverage = new(auditsearch.Coverage)
		q := auditsearch.PullQuery{IsIndex: formsOf(image.Digest, uses.Platforms, uses.Copies, uses.Descendants)}
		v.Pullers, *v.Coverage, err = h.findPullers(r, q, &v.Notices)
	}
	return v.page(r, "Uses of ", "used.html", v), err
}

// pullable returns the images that the viewer may see. A deleted image may hold a secret, and its
// blobs are still served for a while.
func pullable(r *route.Request, all []search.UsedImage) []search.UsedImage {
	visible := []search.UsedImage{}
	for _, image := range all {
		mayRestore := r.Viewer.ForUndelete().MayRestore(image.Repository)
		seesDeleted := mayRestore || r.Viewer.MayAudit()
		if !r.Viewer.MayPull(image.Repository) || (image.Deleted && !seesDeleted) {
			continue
		}
		if image.Deleted && !mayRestore {
			image.Config = ""
		}
		if !seesDeleted {
			image.Indexes = slices.DeleteFunc(slices.Clone(image.Indexes), func(index search.ListingIndex) bool { return index.Deleted })
		}
		visible = append(visible, image)
	}
	return visible
}

// usesQuery is search.Index.Uses or search.Index.Copies.
type usesQuery func(context.Context, digest.Digest, func(repository string) bool, *running.List) (*search.Uses, error)

// trace finds the uses of the requested image, which may be deleted. For an auditor, they include
// the repositories that the viewer may not pull, because their pullers are visible.
func (h *Handler) trace(r *route.Request, find usesQuery, runs *running.List) (v TracedImage, _ *search.Uses, _ error) {
	v.Repository, v.Tag, v.Digest = inspect.SplitReference(r.PathValue("reference"))
	if err := h.resolveTraced(r.Context(), &v); err != nil {
		return v, nil, err
	}
	wait := listWait
	if r.WantsFullResult() {
		wait = traceWait
	}
	visible := func(repository string) bool {
		return r.Viewer.MayPull(repository) || r.Viewer.MaySeePullers(repository)
	}
	uses, err := find(search.Interactive(r.Context(), wait), v.Digest, visible, runs)
	if err != nil {
		return v, nil, err
	}
	v.Unsearched = uses.Unsearched
	if uses.IsCatalogDamaged {
		v.Notices.Add("Images may be missing, because the list of repositories is damaged.")
	}
	if len(uses.Copies) == 0 && len(uses.Unsearched) == 0 {
		v.Notices.Add("This image is not stored and cannot be restored, so only the pulls of this digest can be found.")
	}
	return v, uses, nil
}

// resolveTraced finds the images of a tag, even after its deletion.
func (h *Handler) resolveTraced(ctx context.Context, v *TracedImage) error {
	if v.Tag == "" {
		return images.CheckDigest(v.Digest)
	}
	versions, err := h.opt.Images.History(ctx, v.Repository, v.Tag)
	if err != nil {
		return err
	}
	var digests []digest.Digest
	for _, version := range versions {
		if version.Digest != "" && !slices.Contains(digests, version.Digest) {
			digests = append(digests, version.Digest)
		}
	}
	if len(digests) == 0 {
		return images.ErrTagUnknown
	}
	if versions[0].Digest == "" {
		v.Notices.Add("The tag %s is deleted. Its last image was %s.", v.Tag, display.Short(digests[0]))
	}
	if len(versions) > images.MaxHistory {
		v.historyBegins = versions[len(versions)-1].Set
	}
	v.Digest = digests[0]
	v.Earlier = digests[1:]
	return nil
}

func (v *TracedImage) page(r *route.Request, title, template string, view any) *route.Page {
	return &route.Page{
		Title: title + r.PathValue("reference"), Section: "repositories", Template: template, View: view,
		Unfinished: len(v.Unsearched) > 0 && !r.WantsFullResult(),
	}
}
