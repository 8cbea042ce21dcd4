package web

import (
	"context"
	"errors"
	"net/url"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// UntaggedPage describes a page of a repository's untagged images, newest first.
type UntaggedPage struct {
	untagged.Listing
	Paging
	MayDelete    bool            `json:"may_delete"`
	Quotas       []reports.Quota `json:"-"`
	Bases        int             `json:"-"`                       // the images of all pages on which tagged images are built
	BasesPending bool            `json:"bases_pending,omitempty"` // built_on_it may be too low, because the search index is being updated
}

// Spared returns the number of images that a cleanup keeps.
func (v *UntaggedPage) Spared() int { return v.Total.Images - v.Deletable.Images }

// omitPreview removes what a cleanup would do, which reveals the running images.
func (v *UntaggedPage) omitPreview() {
	v.Deletable = untagged.Amount{}
	for i := range v.Images {
		v.Images[i].Spared = ""
		v.Images[i].Tags = nil
	}
}

// CleanupResult describes the images that one request has deleted or restored.
type CleanupResult struct {
	untagged.Result
	// Done and Total count the images of all steps, for the progress bar.
	Done, Total int `json:"-"`
}

// progress returns the reply whose page shows the progress, and starts the next step.
func (v *CleanupResult) progress(title string) *route.Reply[untagged.Result] {
	page := &route.Page{Title: title, Section: "repositories", Template: "progress.html", View: v, IsReloadable: true}
	return &route.Reply[untagged.Result]{Result: v.Result, Page: page}
}

const (
	// cleanupStep is the number of images that one request deletes or restores. The server keeps no
	// state between the steps, so any machine can serve the next one.
	cleanupStep    = 1000
	cleanupTimeout = 5 * time.Minute
)

func (h *Handler) addUntaggedRoutes() {
	h.router.Page("GET /ui/untagged/{name...}", h.untaggedImages)
	route.Handle(h.router, ops.RemoveUntagged, h.deleteUntagged)
	route.Handle(h.router, ops.RestoreUntagged, h.restoreUntagged)
}

// checkPull returns an error unless the viewer may see a repository.
func checkPull(r *route.Request, repository string) error {
	if images.CheckRepository(repository) != nil || !r.Viewer.MayPull(repository) {
		return route.ErrHidden
	}
	return nil
}

func (h *Handler) untaggedImages(r *route.Request) (*route.Page, error) {
	name := r.PathValue("name")
	if err := checkPull(r, name); err != nil {
		return nil, err
	}
	v, err := h.readUntagged(r, name)
	return &route.Page{Title: "Untagged images of " + name, Section: "repositories", Template: "untagged.html", View: v}, err
}

func (h *Handler) readUntagged(r *route.Request, repository string) (*UntaggedPage, error) {
	// The page's form cannot delete these images, so only JSON lists them.
	selection := untagged.Selection{Repository: repository, DigestTagged: r.WantsJSON() && r.Choice("digest_tagged", "false", "true") == "true"}
	l, err := route.WithSemaphore(r.Context(), h.readers.untaggedLists, 1, func() (*untagged.Listing, error) {
		return untagged.List(r.Context(), h.opt.Running.Store, selection)
	})
	if err != nil {
		return nil, err
	}
	rows := r.Rows(pageSize, maxRows)
	from := r.PageIndex() * rows
	v := &UntaggedPage{Listing: *l, Paging: pages(r.URL.Query(), from, len(l.Images), rows)}
	if err := h.markBases(r, v); err != nil {
		return nil, err
	}
	v.Images = l.Images[min(from, len(l.Images)):min(from+rows, len(l.Images))]
	if err := h.operator(r).MarkBlocked(r.Context(), repository, v.Images); err != nil {
		return nil, err
	}
	v.MayDelete = r.Viewer.MayDelete(repository) && l.Refused == ""
	if r.Viewer.IsVisitor() && !v.MayDelete {
		v.omitPreview()
	}
	if r.WantsJSON() || !r.Viewer.May(access.Push, repository) {
		return v, nil
	}
	quotas, err := h.opt.Usage.QuotasOf(r.Context(), repository)
	v.Quotas = reports.VisibleQuotas(quotas, r.Viewer)
	return v, err
}

// markBases marks the images on which tagged images are built, because those lose their warnings
// about moved tags with them.
func (h *Handler) markBases(r *route.Request, v *UntaggedPage) error {
	if len(v.Images) == 0 {
		return nil
	}
	digests := make([]digest.Digest, len(v.Images))
	for i, image := range v.Images {
		digests[i] = image.Digest
	}
	counts, isComplete, err := h.opt.Search.CountDerived(searchContext(r), v.Repository, digests, r.Viewer.MayPull)
	for i := range v.Images {
		v.Images[i].BuiltOnIt = counts[v.Images[i].Digest]
	}
	v.Bases = len(counts)
	v.BasesPending = !isComplete
	return err
}

func (h *Handler) deleteUntagged(r *route.Request, request ops.CleanupRequest) (*route.Reply[untagged.Result], error) {
	repository := request.Repository
	v, err := h.runCleanupStep(r, request, access.Delete, h.operator(r).CleanUp)
	if err != nil {
		return nil, err
	}
	if v.Left > 0 || r.WantsJSON() {
		return v.progress("Deleting untagged images"), nil
	}
	next := link("untagged/", repository)
	if _, err := h.opt.Images.Overview(r.Context(), repository); err != nil {
		next = "space" // The repository is empty, but may still fill a quota.
	}
	message := "Deleted " + many(v.Done, "untagged image") + "."
	if v.Done == 0 {
		return confirm(h, r, next, message, v.Result), nil
	}
	query := url.Values{"done": {doneCleaned}, "text": {message}, "repository": {repository}, "cleanup": {v.Cleanup}}
	if len(v.Digests) > 0 {
		query.Set("digest", string(v.Digests[0]))
	}
	page := h.redirect(r.Context(), next, query)
	return &route.Reply[untagged.Result]{Result: v.Result, Page: page}, nil
}

func (h *Handler) restoreUntagged(r *route.Request, request ops.CleanupRequest) (*route.Reply[untagged.Result], error) {
	repository := request.Repository
	v, err := h.runCleanupStep(r, request, access.ActionUndelete, h.operator(r).UndoCleanup)
	if err != nil {
		return nil, err
	}
	if v.Left > 0 {
		return v.progress("Restoring untagged images"), nil
	}
	return confirm(h, r, link("untagged/", repository), "Restored "+many(v.Done, "untagged image")+".", v.Result), nil
}

// runCleanupStep checks the permissions, and deletes or restores up to cleanupStep images.
func (h *Handler) runCleanupStep(
	r *route.Request, sent ops.CleanupRequest, action string, step func(context.Context, untagged.Request) (untagged.Result, error),
) (*CleanupResult, error) {
	request := untagged.Request{Repository: sent.Repository, DigestTagged: sent.DigestTagged, Cleanup: sent.Cleanup, Limit: h.cleanupStep}
	if err := r.CheckChange(action, request.Repository); err != nil {
		return nil, err
	}
	r.ExtendTimeout(cleanupTimeout)
	result, err := route.WithSemaphore(r.Context(), h.readers.cleanups, 1, func() (untagged.Result, error) { return step(r.Context(), request) })
	if errors.Is(err, untagged.ErrInvalidID) {
		return nil, route.BadRequest(`The parameter "cleanup" must be the ID from the list of untagged images.`)
	}
	earlier, _ := strconv.Atoi(sent.Done) // The first step has none.
	done := earlier + len(result.Digests)
	return &CleanupResult{Result: result, Done: done, Total: done + result.Left}, err
}
