package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/adminapi"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// This file has the routes of registry-wide blocks, and tells the other pages about all blocks.

func (h *Handler) addBlockRoutes() {
	h.router.Page(ops.Blocked.Pattern(), h.blocked)
	h.router.Page(ops.PlanBlock.Pattern(), h.planBlock)
	route.Handle(h.router, ops.AddBlock, h.addBlock)
	route.Handle(h.router, ops.RemoveBlock, h.removeBlock)
}

func (h *Handler) blockOperator(r *route.Request) blockadmin.Operator {
	return blockadmin.Operator{Images: h.operator(r), Mirror: h.opt.Mirror, Search: h.opt.Search}
}

// BlockedImages is the page that lists the blocks.
type BlockedImages struct {
	blockadmin.List
	Draft        string `json:"-"` // the image with which the form of the cache is filled in
	HasCachePage bool   `json:"-"`

	names map[digest.Digest]images.ImageRef
}

// NameOf returns a name of a blocked image that the viewer may pull, or "".
func (v *BlockedImages) NameOf(d digest.Digest) string {
	if name, isKnown := v.names[d]; isKnown {
		return name.String()
	}
	return ""
}

// blocked lists the blocks. An administrator sees all of them, and any other viewer sees those of
// the cached repositories that the viewer may pull.
func (h *Handler) blocked(r *route.Request) (*route.Page, error) {
	list, err := h.blockOperator(r).List(r.Context())
	if err != nil {
		return nil, err
	}
	if !r.Viewer.Admin {
		list.Images = nil
		list.Followed = nil
		list.OnlyCache = true
		list.Blocked = slices.DeleteFunc(list.Blocked, func(e mirroradmin.BlockEntry) bool { return !r.Viewer.MayPull(e.Repository()) })
	}
	for i, e := range list.Blocked {
		if !maySeeBlocker(r.Viewer, e.Repository()) {
			list.Blocked[i].By = ""
		}
	}
	v := &BlockedImages{List: *list, Draft: r.Query("image"), HasCachePage: h.offersCache(r.Viewer)}
	if len(list.Images) > 0 && !r.WantsJSON() {
		var digests []digest.Digest
		for _, e := range list.Images {
			digests = append(digests, e.Digest)
		}
		v.names, _ = h.opt.Search.Locate(searchContext(r), digests, r.Viewer.MayPull) // The digests suffice.
	}
	return &route.Page{Title: "Blocked images", Section: "blocked", Template: "blocked.html", View: v}, nil
}

func checkBlockChange(r *route.Request, action, name string) error {
	if r.Viewer.IsVisitor() {
		return route.ErrNoLogin
	}
	image, _ := blockadmin.ParseName(name) // The operator reports a wrong name.
	if image.Repository != "" && images.CheckRepository(image.Repository) != nil {
		image = images.ImageRef{}
	}
	return r.RequireAdmin(access.ImageRecord(action, image))
}

func explainBlockError(err error) error {
	if status := adminapi.StatusOfKind[imageadmin.KindOf(err)]; status != 0 {
		return route.NewProblem(status, err.Error())
	}
	return err
}

func (h *Handler) planBlock(r *route.Request) (*route.Page, error) {
	request := route.DecodeQuery(r, ops.PlanBlock)
	request.Image = h.pasted(r, request.Image)
	if err := checkBlockChange(r, blockadmin.ActionAdd, request.Image); err != nil {
		return nil, err
	}
	r.ExtendTimeout(blockTimeout)
	plan, err := h.blockOperator(r).Plan(r.Context(), request.Image, request.BuiltOn)
	if err != nil {
		r.Origin = route.Origin{Page: "blocked", Form: "block"}
		return nil, route.InField("image", explainBlockError(err))
	}
	return &route.Page{Title: "Block an image", Section: "blocked", Template: "block.html", View: plan}, nil
}

func (h *Handler) addBlock(r *route.Request, request ops.AddBlockRequest) (*route.Reply[*blockadmin.Plan], error) {
	if err := checkBlockChange(r, blockadmin.ActionAdd, request.Image); err != nil {
		return nil, err
	}
	if err := blockadmin.CheckReason(request.Reason); err != nil {
		return nil, invalidField(r, "reason", err)
	}
	r.ExtendTimeout(blockTimeout)
	done, err := h.blockOperator(r).Add(r.Context(), blockadmin.Request(request))
	if err != nil {
		return nil, explainBlockError(err)
	}
	if len(done.Problems) > 0 && !r.WantsJSON() {
		text := withWarnings("The block of "+string(done.Digest)+" is incomplete", done.Problems)
		return &route.Reply[*blockadmin.Plan]{Result: done, Page: h.redirect(r.Context(), "blocked", url.Values{"done": {doneFailure}, "text": {text}})}, nil
	}
	return confirm(h, r, "blocked", "Blocked "+string(done.Digest)+".", done), nil
}

func (h *Handler) removeBlock(r *route.Request, request ops.RemoveBlockRequest) (*route.Reply[*blockadmin.Lifted], error) {
	if err := checkBlockChange(r, blockadmin.ActionRemove, request.Image); err != nil {
		return nil, err
	}
	var done *blockadmin.Lifted
	var err error
	if request.OnlyBuiltOn {
		done, err = h.blockOperator(r).RemoveBuiltOn(r.Context(), request.Image)
	} else {
		done, err = h.blockOperator(r).Remove(r.Context(), request.Image, request.BuiltOn)
	}
	if err != nil {
		return nil, explainBlockError(err)
	}
	var lifted []string
	for _, e := range done.Lifted {
		lifted = append(lifted, e.String())
	}
	message := "Lifted the block of " + cmp.Or(strings.Join(lifted, ", and that of "), request.Image)
	return confirm(h, r, "blocked", withWarnings(message, done.Notices), done), nil
}

// BlockNotice says why an image is blocked.
type BlockNotice struct {
	Reason  string    `json:"reason,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	BuiltOn bool      `json:"built_on,omitempty"` // the image is blocked because of its base
	Partial bool      `json:"partial,omitempty"`  // only some platforms of the index are blocked

	Image string `json:"-"` // the image on a page that shows several
	As    string `json:"-"` // the name in a block of the cache
	By    string `json:"-"`
}

func (h *Handler) denylist(ctx context.Context) *denylist.List {
	return h.opt.Mirror.Store.Denylist(ctx)
}

func (h *Handler) judge(ctx context.Context) denylist.Judge {
	return h.opt.Mirror.Store.Judge(h.denylist(ctx))
}

func (h *Handler) placeOf(repository, tag string) denylist.Place {
	return denylist.Place{Repository: repository, Tag: tag, IsCached: isCached(h.opt.Mirror.Cache, repository)}
}

// blockOf returns the entry that refuses an image, which may be deleted, or nil.
func (h *Handler) blockOf(ctx context.Context, image imageRef) (*denylist.Entry, error) {
	return h.judge(ctx).OfDigest(ctx, h.placeOf(image.repository, image.tag), image.digest)
}

// withoutBlockedLayers keeps the pages from reading a blocked layer.
type withoutBlockedLayers struct {
	Images
	store *images.Store
}

func (w withoutBlockedLayers) Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	if err := w.check(ctx, repository, d); err != nil {
		return nil, err
	}
	return w.Images.Blob(ctx, repository, d)
}

func (w withoutBlockedLayers) check(ctx context.Context, repository string, d digest.Digest) error {
	if block := w.store.Denylist(ctx).OfLayer(denylist.Place{Repository: repository}, d); block != nil {
		return blockedLayer{block.LayerRefusal()}
	}
	return nil
}

// blockedLayer is a refusal with status 403. That of other rules is 409.
type blockedLayer struct{ error }

func (e blockedLayer) Unwrap() []error {
	return []error{route.NewProblem(http.StatusForbidden, e.Error()), images.ErrBlocked}
}

// noticeFor returns the notice for an image that is blocked or has a blocked platform, or nil.
func (h *Handler) noticeFor(ctx context.Context, viewer *access.Viewer, image imageRef) (*BlockNotice, error) {
	l := h.denylist(ctx)
	if l.IsEmpty() {
		return nil, nil
	}
	place := h.placeOf(image.repository, image.tag)
	m, err := h.opt.Mirror.Store.ManifestEvenIfDeleted(ctx, image.repository, image.digest)
	if errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrDigestInvalid) {
		return noticeOf(viewer, l.OfName(place, image.digest), false), nil
	}
	if err != nil {
		return nil, err
	}
	e, isPartial, err := h.judge(ctx).OfManifestOrPlatform(ctx, place, m)
	return noticeOf(viewer, e, isPartial), err
}

// noticeOf describes an entry, which may be nil. An entry of the cache keeps its name and reason
// from a viewer who may not pull its repository.
func noticeOf(viewer *access.Viewer, e *denylist.Entry, isPartial bool) *BlockNotice {
	switch {
	case e == nil:
		return nil
	case e.IsOfCache() && !viewer.Admin && !viewer.MayPull(e.Repository()):
		return &BlockNotice{Partial: isPartial}
	}
	notice := &BlockNotice{Reason: e.Reason, Since: e.Since.UTC().Truncate(time.Second), BuiltOn: e.IsBuiltOn(), Partial: isPartial}
	if e.IsOfCache() {
		notice.As = e.Image
		if maySeeBlocker(viewer, e.Repository()) {
			notice.By = e.By
		}
	}
	return notice
}

// maySeeBlocker reports whether a viewer may learn who has blocked an image of a cached repository.
func maySeeBlocker(viewer *access.Viewer, repository string) bool {
	return viewer.Admin || viewer.MayRestore(repository)
}

// blockNotice returns the notice for REPOSITORY:TAG or REPOSITORY@DIGEST, or nil. A deleted tag
// stands for its last image.
func (h *Handler) blockNotice(r *route.Request, reference string) (*BlockNotice, error) {
	repository, tag, d := inspect.SplitReference(reference)
	if h.denylist(r.Context()).IsEmpty() || images.CheckRepository(repository) != nil || !r.Viewer.MayPull(repository) {
		return nil, nil
	}
	if images.CheckTag(tag) == nil {
		versions, err := h.opt.Images.History(r.Context(), repository, tag)
		if err != nil && !errors.Is(err, images.ErrTagUnknown) {
			return nil, err
		}
		if i := slices.IndexFunc(versions, func(v images.TagVersion) bool { return v.Digest != "" }); i >= 0 {
			d = versions[i].Digest
		}
	}
	return h.noticeFor(r.Context(), r.Viewer, imageRef{repository, tag, d})
}

// blockNotices returns the notices for the images that a request names, so that every page of a
// blocked image says so.
func (h *Handler) blockNotices(r *route.Request) (notices []*BlockNotice) {
	own := r.PathValue("reference")
	references := []string{own}
	if strings.HasPrefix(r.URL.Path, "/ui/compare") {
		references = []string{r.Query("from"), r.Query("to")}
	}
	for _, reference := range references {
		notice, err := h.blockNotice(r, reference)
		if err != nil {
			h.opt.Logger.Warn("cannot check whether the image of a page is blocked", "error", err)
		}
		if notice == nil {
			continue
		}
		if reference != own {
			notice.Image = reference
		}
		notices = append(notices, notice)
	}
	return notices
}

// IsBlocked reports whether the page's own image is refused entirely.
func (f *frame) IsBlocked() bool { return len(f.Blocks) > 0 && !f.Blocks[0].Partial }

// cacheBlocksOf returns the cache's blocks that name a repository. They have removed their images,
// so no tag shows them.
func (h *Handler) cacheBlocksOf(ctx context.Context, viewer *access.Viewer, repository string) (notices []*BlockNotice) {
	for _, e := range h.denylist(ctx).Entries() {
		if e.IsOfCache() && e.Repository() == repository {
			notices = append(notices, noticeOf(viewer, &e, false))
		}
	}
	return notices
}

// explainEmptied replaces the error for a missing repository if blocks have removed its images.
func (h *Handler) explainEmptied(r *route.Request, repository string, err error) error {
	if errors.Is(err, images.ErrNameUnknown) && len(h.cacheBlocksOf(r.Context(), r.Viewer, repository)) > 0 {
		return route.NotFound("The cache has no images of this repository. The Blocked images page lists those that it refuses to fetch.")
	}
	return err
}
