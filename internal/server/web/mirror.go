package web

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// This file has the routes that block, unblock, and release the images of the pull-through cache.

const (
	// blockTimeout bounds a block, including the removal of the cached content. It is shorter than
	// the timeout of the commands.
	blockTimeout = 50 * time.Second
	// releaseTimeout bounds a release. It leaves time to render the response.
	releaseTimeout = route.Timeout - 2*time.Second
)

func (h *Handler) addMirrorRoutes() {
	h.router.Page("GET /ui/blocked", h.blocked)
	h.router.Action("/ui/mirror/block", route.Parameters{"image": route.TextField.Required(), "reason": route.TextField.OrBlank()}, h.changeMirror("mirror block", h.block))
	h.router.Action("/ui/mirror/unblock", route.Parameters{"image": route.TextField.Required()}, h.changeMirror("mirror unblock", h.unblock))
	h.router.Action("/ui/mirror/release", route.Parameters{"image": route.TextField.Required()}, h.changeMirror("mirror release", h.releaseWaiting))
}

// BlockedImages is the page that lists the blocks.
type BlockedImages struct {
	mirroradmin.BlockList
	Draft string `json:"-"` // the image with which the form is filled in
}

// blocked lists the blocks. An administrator sees all of them, and any other viewer sees those in
// the repositories that the viewer may pull.
func (h *Handler) blocked(r *route.Request) (*route.Page, error) {
	list, err := h.opt.Mirror.Blocked(r.Context())
	if err != nil {
		return nil, err
	}
	list.Blocked = slices.DeleteFunc(list.Blocked, func(e mirroradmin.BlockEntry) bool { return !r.Viewer.Admin && !r.Viewer.MayPull(e.Repository()) })
	return &route.Page{Title: "Blocked images", Section: "blocked", Template: "blocked.html", View: &BlockedImages{*list, r.Query("image")}}, nil
}

// MayBlock reports whether the viewer may block the images of a repository.
func (f *frame) MayBlock(repository string) bool {
	return f.Viewer.MayAdminister() && isCached(f.Mirror, repository)
}

// changeMirror returns the handler of an administrator's action on the image that the request
// names. The audit log records the action under the given name.
func (h *Handler) changeMirror(action string, serve func(*route.Request, mirroradmin.Operator, images.ImageRef) (*route.Page, error)) func(*route.Request) (*route.Page, error) {
	return func(r *route.Request) (*route.Page, error) {
		if r.Viewer.IsVisitor() {
			return nil, route.ErrNoLogin
		}
		image, err := mirror.ParseImage(strings.TrimSpace(r.PostForm.Get("image")))
		if err != nil {
			return nil, route.InField("image", route.BadRequest("%.600s", err))
		}
		if err := r.RequireAdmin(access.ImageRecord(action, image)); err != nil {
			return nil, err
		}
		operator := h.opt.Mirror
		operator.By = images.Author(r.Viewer.Name)
		operator.Audit = func(image images.ImageRef, err error) { h.operator(r).Audit(action, image, err) }
		p, err := serve(r, operator, image)
		switch {
		case errors.Is(err, images.ErrReasonInvalid):
			return nil, invalidField(r, "reason", err)
		case errors.As(err, new(mirroradmin.InvalidError)):
			return nil, route.InField("image", route.BadRequest("%v", err))
		case errors.As(err, new(mirroradmin.ConflictError)):
			return nil, route.NewProblem(http.StatusConflict, err.Error())
		}
		return p, err
	}
}

func (h *Handler) block(r *route.Request, operator mirroradmin.Operator, image images.ImageRef) (*route.Page, error) {
	// Finish the removal even if the client disconnects while the other machines are awaited.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), blockTimeout)
	defer cancel()
	done, err := operator.Block(ctx, image, r.PostForm.Get("reason"))
	if err != nil && done != nil && !errors.As(err, new(mirroradmin.ConflictError)) {
		h.opt.Logger.Error("cannot remove a blocked image", "image", done.Image, "error", err)
		return nil, route.NewProblem(http.StatusServiceUnavailable, done.Image+" is blocked, but is not removed yet. Block it again; the registry's log has the reason.")
	}
	if err != nil {
		return nil, err
	}
	message := "Blocked " + done.Image + "."
	if n := len(done.Running); n > 0 {
		where := done.Running[0]
		if n > 1 {
			where += " and " + many(n-1, "other environment")
		}
		message += " It runs in " + where + ". Its containers will not start on another host."
	}
	// The message travels in a URL, so it has room for only a few notices.
	const maxNotices = 5
	for _, notice := range done.Notices[:min(len(done.Notices), maxNotices)] {
		message += " Warning: " + notice + "."
	}
	if len(done.Notices) > maxNotices {
		message += " The page Delayed tags lists more such tags."
	}
	return h.confirmed(r, "blocked", message, done), nil
}

func (h *Handler) unblock(r *route.Request, operator mirroradmin.Operator, image images.ImageRef) (*route.Page, error) {
	done, err := operator.Unblock(r.Context(), image)
	if err != nil {
		return nil, err
	}
	return h.confirmed(r, "blocked", "Unblocked "+done.Image+".", done), nil
}

func (h *Handler) releaseWaiting(r *route.Request, operator mirroradmin.Operator, image images.ImageRef) (*route.Page, error) {
	ctx, cancel := context.WithTimeout(r.Context(), releaseTimeout)
	defer cancel()
	done, err := operator.Release(ctx, image)
	if err != nil {
		return nil, err
	}
	return h.confirmed(r, "waiting", done.String()+".", done), nil
}
