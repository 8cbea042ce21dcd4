package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// This file has the routes behind the daily commands with a URL. They check the permissions, and
// then run the same imageadmin.Operator as a local command.

const (
	// commandTimeout bounds the work on a whole repository, or on the whole registry.
	commandTimeout        = 30 * time.Minute
	maxConcurrentCommands = 8
)

func (h *Handler) addCommandRoutes() {
	changes := semaphore.NewWeighted(maxConcurrentCommands)
	measurements := semaphore.NewWeighted(2)
	h.page("GET /ui/commands/name", h.command(h.resolveName))
	h.page("GET /ui/commands/ls", limited(h.readers.imagePages, h.command(h.listImages)))
	h.page("GET /ui/commands/history", limited(h.readers.imagePages, h.command(h.tagHistory)))
	h.page("GET /ui/commands/du", limited(measurements, h.command(h.measureSpace)))
	h.action("/ui/commands/rm", parameters{"image": listField.required(), "dry_run": boolField},
		limited(changes, h.command(h.removeImages)))
	h.action("/ui/commands/repository-rm", parameters{"repository": textField.required(), "dry_run": boolField},
		limited(changes, h.command(h.removeRepository)))
	h.action("/ui/commands/undelete", parameters{"image": textField.required(), "dry_run": boolField},
		limited(changes, h.command(h.restoreImage)))
	h.action("/ui/commands/free", parameters{"repository": textField.required()}, limited(changes, h.command(h.freeRepository)))
	h.action("/ui/dismiss", parameters{"id": textField.required(), "undo": boolField}, onlyJSON(h.dismiss))
}

// commandFailure is an error response that includes the finished part of the work.
type commandFailure struct {
	*Problem
	Result any `json:"result,omitempty"`
}

var statusOfKind = map[imageadmin.Kind]int{
	imageadmin.Invalid: http.StatusBadRequest,
	imageadmin.Unknown: http.StatusNotFound,
	imageadmin.Refused: http.StatusConflict,
}

// command returns the handler of a command's route.
func (h *Handler) command(serve func(context.Context, *request) (any, error)) func(*request) (*page, error) {
	return func(r *request) (*page, error) {
		switch {
		case !r.wantsJSON():
			return nil, &Problem{http.StatusNotAcceptable, "This route is available only as JSON."}
		case r.viewer.isVisitor() && !hasPermission(Pull)(r.viewer):
			return nil, errNoLogin
		}
		ctx, cancel := context.WithTimeout(r.untimed, commandTimeout)
		defer cancel()
		r.Request = r.WithContext(ctx)
		result, err := serve(ctx, r)
		if err == nil {
			return &page{template: jsonOnly, view: result}, nil
		}
		failure := commandFailure{Result: result}
		switch status := statusOfKind[imageadmin.KindOf(err)]; {
		case status != 0:
			failure.Problem = &Problem{status, err.Error()}
		case kv.IsNoSpace(err):
			failure.Problem = &Problem{http.StatusInsufficientStorage, `The disk is full. Run "garbage-collect --now" on the server, and try again.`}
		case errors.As(err, new(imageadmin.Error)):
			// Hide the errors of earlier images from explain, which would take them for the cause.
			failure.Problem = h.explain(r.Request, errors.New(err.Error()))
		default:
			failure.Problem = h.explain(r.Request, err)
		}
		return &page{template: jsonOnly, view: failure, status: failure.Status}, nil
	}
}

// operator returns the Operator that acts for the viewer.
func (h *Handler) operator(r *request) imageadmin.Operator {
	o := h.opt.Commands
	o.By = images.Author(r.viewer.Name)
	o.Visible = r.viewer.mayPull
	o.Audit = func(action string, image images.ImageRef, failed bool) {
		change := Change{Action: action, User: r.viewer.Name, Repository: image.Repository, Tag: image.Tag, Digest: image.Digest}
		if failed {
			change.Failure = "failed"
		}
		h.opt.Done(r.Request, change)
		h.Changed(image.Repository)
		h.deletionsChanged()
		h.space.changed()
		h.quotas.changed()
	}
	return o
}

// hidden returns the error for a repository that the viewer may not pull, whether or not it exists.
func hidden(r *request, repository string) error {
	if r.viewer.isVisitor() {
		return errNoLogin
	}
	return notFound(repository + ": unknown repository, or this login may not pull from it")
}

// checkChange returns an error unless the viewer may perform an action of package imageadmin in a
// repository. It records a denial in the audit log.
func (h *Handler) checkChange(r *request, action, repository string) error {
	switch err := images.CheckRepository(repository); {
	case err != nil:
		return badRequest("%v", err)
	case !r.viewer.mayPull(repository):
		return hidden(r, repository)
	case r.viewer.mayRestore(repository), action == imageadmin.ActionDelete && r.viewer.mayDelete(repository):
		return nil
	}
	err := forbidden(r, action+" images of "+repository)
	h.opt.Done(r.Request, Change{Action: action, User: r.viewer.Name, Repository: repository, Denied: err.Error()})
	return err
}

func (h *Handler) resolveName(ctx context.Context, r *request) (any, error) {
	repository := r.query("repository")
	if err := images.CheckRepository(repository); err != nil {
		return nil, badRequest("%v", err)
	}
	name, err := h.operator(r).Resolve(ctx, repository)
	if !r.viewer.mayPull(name.Repository) {
		return nil, hidden(r, repository)
	}
	return name, err
}

func (h *Handler) listImages(ctx context.Context, r *request) (_ any, err error) {
	var within images.ImageRef
	if name := r.query("within"); name != "" {
		if within, err = imageadmin.ParseReference(name); err != nil {
			return nil, err
		}
	}
	if within.Digest != "" {
		return nil, badRequest(`The parameter "within" cannot have a digest.`)
	}
	list, err := h.operator(r).List(ctx, within, r.query("after"))
	if errors.Is(err, images.ErrNameUnknown) && !r.viewer.mayPull(within.Repository) {
		return nil, hidden(r, within.Repository)
	}
	return list, err
}

func (h *Handler) tagHistory(ctx context.Context, r *request) (any, error) {
	image, err := imageadmin.ParseReference(r.query("image"))
	if err != nil {
		return nil, err
	}
	if !r.viewer.mayPull(image.Repository) {
		return nil, hidden(r, image.Repository)
	}
	return h.operator(r).History(ctx, image)
}

// measureSpace gives an administrator the report of the local command. Other viewers get theirs
// from the data of the Space page, whose refreshes are rate-limited.
func (h *Handler) measureSpace(ctx context.Context, r *request) (any, error) {
	q := imageadmin.SpaceQuery{
		Within: r.query("within"),
		Unique: r.choice("unique", "false", "true") == "true",
		Exact:  r.choice("exact", "false", "true") == "true",
	}
	if err := images.CheckRepository(q.Within); q.Within != "" && err != nil {
		return nil, badRequest("%v", err)
	}
	if r.viewer.Admin {
		return h.operator(r).Space(ctx, q)
	}
	h.space.refresh()
	h.quotas.refresh()
	space := h.space.get(ctx, commandTimeout)
	quotas := h.quotas.get(ctx, commandTimeout)
	if err := cmp.Or(space.Err, quotas.Err, ctx.Err()); err != nil {
		return nil, err
	}
	if space.At.IsZero() {
		return nil, errBusy
	}
	report, err := imageadmin.VisibleSpace(space.Value.shares, q, r.viewer.mayPull)
	if err != nil {
		return nil, err
	}
	isSelected := func(repository string) bool { return q.Includes(repository) && r.viewer.mayPull(repository) }
	for _, quota := range visibleQuotas(quotas.Value, r.viewer) {
		if slices.ContainsFunc(quota.Repositories, isSelected) {
			report.Quotas = append(report.Quotas, quota.QuotaUsage)
		}
	}
	if q.Within != "" && len(report.Repositories)+len(report.Quotas) == 0 {
		return nil, hidden(r, q.Within)
	}
	return report, nil
}

func (h *Handler) removeImages(ctx context.Context, r *request) (any, error) {
	var wanted []images.ImageRef
	for _, name := range r.PostForm["image"] {
		image, err := imageadmin.ParseReference(name)
		if err != nil {
			return nil, err
		}
		if image.Tag == "" && image.Digest == "" {
			return nil, badRequest("%q has neither a tag nor a digest.", name)
		}
		if err := h.checkChange(r, imageadmin.ActionDelete, image.Repository); err != nil {
			return nil, err
		}
		wanted = append(wanted, image)
	}
	result, err := h.operator(r).Remove(ctx, wanted, r.isSet("dry_run"))
	for i, image := range result.Images {
		result.Images[i].Running = r.viewer.mask(image.Running)
	}
	return result, err
}

func (h *Handler) removeRepository(ctx context.Context, r *request) (any, error) {
	repository := r.PostForm.Get("repository")
	if err := h.checkChange(r, imageadmin.ActionDelete, repository); err != nil {
		return nil, err
	}
	result, err := h.operator(r).RemoveRepository(ctx, repository, r.isSet("dry_run"), func(int, int) {})
	result.Running = r.viewer.mask(result.Running)
	return result, err
}

func (h *Handler) restoreImage(ctx context.Context, r *request) (any, error) {
	image, err := imageadmin.ParseReference(r.PostForm.Get("image"))
	if err != nil {
		return nil, err
	}
	if err := h.checkChange(r, imageadmin.ActionUndelete, image.Repository); err != nil {
		return nil, err
	}
	return h.operator(r).Undelete(ctx, image, r.isSet("dry_run"))
}

func (h *Handler) freeRepository(ctx context.Context, r *request) (any, error) {
	repository := r.PostForm.Get("repository")
	if err := h.checkChange(r, imageadmin.ActionPurge, repository); err != nil {
		return nil, err
	}
	if err := h.freeing.LockContext(ctx); err != nil {
		return nil, err
	}
	defer h.freeing.Unlock()
	return h.operator(r).Free(ctx, repository)
}

// Dismissal is the response to dismissing a problem, or to undoing that.
type Dismissal struct {
	Changed bool `json:"changed"` // false if the problem was already in the requested state
}

func (h *Handler) dismiss(r *request) (any, error) {
	change := Change{Action: access.ActionDismiss, User: r.viewer.Name, Problem: r.PostForm.Get("id")}
	if !problem.IsID(change.Problem) {
		return nil, badRequest("This is not the ID of a problem. Copy the ID from the problem's remedy.")
	}
	if r.isSet("undo") {
		change.Action = access.ActionUndismiss
	}
	if err := h.requireAdmin(r, change); err != nil {
		return nil, err
	}
	changed, err := h.opt.SetDismissed(r.Context(), change.Problem, !r.isSet("undo"))
	if err != nil {
		change.Failure = "failed"
	}
	h.opt.Done(r.Request, change)
	return Dismissal{changed}, err
}
