package web

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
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
	route.Handle(h.router, ops.Block, h.block)
	route.Handle(h.router, ops.Unblock, h.unblock)
	route.Handle(h.router, ops.Release, h.releaseWaiting)
}

// MayBlock reports whether the viewer may block the images of a repository.
func (f *frame) MayBlock(repository string) bool {
	return f.Viewer.MayAdminister() && isCached(f.Mirror, repository)
}

// checkMirrorChange parses the image of an administrator's action, and returns the operator that
// records the action in the audit log.
func (h *Handler) checkMirrorChange(r *route.Request, action, name string) (operator mirroradmin.Operator, image images.ImageRef, err error) {
	if r.Viewer.IsVisitor() {
		return operator, image, route.ErrNoLogin
	}
	image, err = mirror.ParseImage(strings.TrimSpace(name))
	if err != nil {
		return operator, image, route.InField("image", route.BadRequest("%.600s", err))
	}
	operator = h.opt.Mirror
	operator.By = images.Author(r.Viewer.Name)
	operator.Audit = func(image images.ImageRef, err error) { h.operator(r).Audit(action, image, err) }
	return operator, image, r.RequireAdmin(access.ImageRecord(action, image))
}

// explainMirrorError converts the errors of package mirroradmin into messages for the viewer.
func explainMirrorError(r *route.Request, err error) error {
	switch {
	case errors.Is(err, images.ErrReasonInvalid):
		return invalidField(r, "reason", err)
	case errors.As(err, new(mirroradmin.InvalidError)):
		return route.InField("image", route.BadRequest("%v", err))
	case errors.As(err, new(mirroradmin.ConflictError)):
		return route.NewProblem(http.StatusConflict, err.Error())
	}
	return err
}

func (h *Handler) block(r *route.Request, request ops.BlockRequest) (*route.Reply[*mirroradmin.BlockResult], error) {
	operator, image, err := h.checkMirrorChange(r, "mirror block", request.Image)
	if err != nil {
		return nil, err
	}
	// Finish the removal even if the client disconnects while the other machines are awaited.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), blockTimeout)
	defer cancel()
	done, err := operator.Block(ctx, image, mirroradmin.BlockOptions{Reason: request.Reason, Yes: request.Yes, DryRun: request.DryRun})
	if err != nil && done != nil && !errors.As(err, new(mirroradmin.ConflictError)) {
		h.opt.Logger.Error("cannot remove a blocked image", "image", done.Image, "error", err)
		return nil, route.NewProblem(http.StatusServiceUnavailable, done.Image+" is blocked, but is not removed yet. Block it again; the registry's log has the reason.")
	}
	if err != nil {
		return nil, explainMirrorError(r, err)
	}
	message := "Blocked " + done.Image + "."
	if request.DryRun {
		message = "This was only a preview, so " + done.Image + " is not blocked."
	}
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
	return confirm(h, r, "blocked", message, done), nil
}

func (h *Handler) unblock(r *route.Request, request ops.MirroredImage) (*route.Reply[*mirroradmin.BlockEntry], error) {
	operator, image, err := h.checkMirrorChange(r, "mirror unblock", request.Image)
	if err != nil {
		return nil, err
	}
	done, err := operator.Unblock(r.Context(), image)
	if err != nil {
		return nil, explainMirrorError(r, err)
	}
	message := "Unblocked " + done.Image + "."
	if done.Restored {
		message += " Its cached copy is restored."
	}
	if n := len(done.NotRestored); n > 0 {
		message += " " + many(n, "cached image") + " could not be restored, such as " + done.NotRestored[0] + "."
	}
	return confirm(h, r, "blocked", message, done), nil
}

func (h *Handler) releaseWaiting(r *route.Request, request ops.MirroredImage) (*route.Reply[*mirroradmin.ReleasedImage], error) {
	operator, image, err := h.checkMirrorChange(r, "mirror release", request.Image)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), releaseTimeout)
	defer cancel()
	done, err := operator.Release(ctx, image)
	if err != nil {
		return nil, explainMirrorError(r, err)
	}
	return confirm(h, r, "waiting", done.String()+".", done), nil
}
