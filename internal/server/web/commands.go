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
	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// This file has the routes behind the daily commands with a URL. They check the permissions, and
// then run the same imageadmin.Operator as a local command.

const (
	// commandTimeout bounds the work on a whole repository, or on the whole registry.
	commandTimeout        = 30 * time.Minute
	maxConcurrentCommands = 8
)

// commandRoutes serves the commands that are given a URL. Only Plan may be nil.
type commandRoutes struct {
	Operator     func(*request) imageadmin.Operator // returns the Operator that acts for the viewer
	Reports      *reportCache
	Freeing      *ctxlock.Mutex
	SetDismissed func(ctx context.Context, id string, dismissed bool) (changed bool, err error)
	Plan         func(context.Context, plan.Request) (*plan.Plan, error)
}

// register adds the routes.
func (c *commandRoutes) register(router *router) {
	listings := semaphore.NewWeighted(16)
	changes := semaphore.NewWeighted(maxConcurrentCommands)
	measurements := semaphore.NewWeighted(2)
	router.page("GET /ui/commands/name", command(c.resolveName))
	router.page("GET /ui/commands/ls", limited(listings, command(c.listImages)))
	router.page("GET /ui/commands/history", limited(listings, command(c.tagHistory)))
	router.page("GET /ui/commands/du", limited(measurements, command(c.measureSpace)))
	router.action("/ui/commands/rm", parameters{"image": listField.required(), "dry_run": boolField},
		limited(changes, command(c.removeImages)))
	router.action("/ui/commands/repository-rm", parameters{"repository": textField.required(), "dry_run": boolField},
		limited(changes, command(c.removeRepository)))
	router.action("/ui/commands/undelete", parameters{"image": textField.required(), "dry_run": boolField},
		limited(changes, command(c.restoreImage)))
	router.action("/ui/commands/free", parameters{"repository": textField.required()}, limited(changes, command(c.freeRepository)))
	router.action("/ui/dismiss", parameters{"id": textField.required(), "undo": boolField}, onlyJSON(c.dismiss))
	router.action("/ui/plan", planParameters, onlyJSON(c.plan))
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
func command(serve func(context.Context, *request) (any, error)) func(*request) (*page, error) {
	return func(r *request) (*page, error) {
		switch {
		case !r.wantsJSON():
			return nil, newProblem(http.StatusNotAcceptable, "This route is available only as JSON.")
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
			failure.Problem = newProblem(status, err.Error())
		case kv.IsNoSpace(err):
			failure.Problem = newProblem(http.StatusInsufficientStorage, `The disk is full. Run "garbage-collect --now" on the server, and try again.`)
		case errors.As(err, new(imageadmin.Error)):
			// Hide the errors of earlier images from explain, which would take them for the cause.
			failure.Problem = r.explain(errors.New(err.Error()))
		default:
			failure.Problem = r.explain(err)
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
		r.audit(change)
		h.Changed(image.Repository)
		h.reports.deletionsChanged()
		h.reports.space.changed()
		h.reports.quotas.changed()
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
func checkChange(r *request, action, repository string) error {
	switch err := images.CheckRepository(repository); {
	case err != nil:
		return badRequest("%v", err)
	case !r.viewer.mayPull(repository):
		return hidden(r, repository)
	case r.viewer.mayRestore(repository), action == imageadmin.ActionDelete && r.viewer.mayDelete(repository):
		return nil
	}
	err := forbidden(r, action+" images of "+repository)
	r.audit(Change{Action: action, User: r.viewer.Name, Repository: repository, Denied: err.Error()})
	return err
}

func (c *commandRoutes) resolveName(ctx context.Context, r *request) (any, error) {
	repository := r.query("repository")
	if err := images.CheckRepository(repository); err != nil {
		return nil, badRequest("%v", err)
	}
	name, err := c.Operator(r).Resolve(ctx, repository)
	if !r.viewer.mayPull(name.Repository) {
		return nil, hidden(r, repository)
	}
	return name, err
}

func (c *commandRoutes) listImages(ctx context.Context, r *request) (_ any, err error) {
	var within images.ImageRef
	if name := r.query("within"); name != "" {
		if within, err = imageadmin.ParseReference(name); err != nil {
			return nil, err
		}
	}
	if within.Digest != "" {
		return nil, badRequest(`The parameter "within" cannot have a digest.`)
	}
	list, err := c.Operator(r).List(ctx, within, r.query("after"))
	if errors.Is(err, images.ErrNameUnknown) && !r.viewer.mayPull(within.Repository) {
		return nil, hidden(r, within.Repository)
	}
	return list, err
}

func (c *commandRoutes) tagHistory(ctx context.Context, r *request) (any, error) {
	image, err := imageadmin.ParseReference(r.query("image"))
	if err != nil {
		return nil, err
	}
	if !r.viewer.mayPull(image.Repository) {
		return nil, hidden(r, image.Repository)
	}
	return c.Operator(r).History(ctx, image)
}

// measureSpace gives an administrator the report of the local command. Other viewers get theirs
// from the data of the Space page, whose refreshes are rate-limited.
func (c *commandRoutes) measureSpace(ctx context.Context, r *request) (any, error) {
	q := imageadmin.SpaceQuery{
		Within: r.query("within"),
		Unique: r.choice("unique", "false", "true") == "true",
		Exact:  r.choice("exact", "false", "true") == "true",
	}
	if err := images.CheckRepository(q.Within); q.Within != "" && err != nil {
		return nil, badRequest("%v", err)
	}
	if r.viewer.Admin {
		return c.Operator(r).Space(ctx, q)
	}
	c.Reports.space.refresh()
	c.Reports.quotas.refresh()
	space := c.Reports.space.get(ctx, commandTimeout)
	quotas := c.Reports.quotas.get(ctx, commandTimeout)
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

func (c *commandRoutes) removeImages(ctx context.Context, r *request) (any, error) {
	var wanted []images.ImageRef
	for _, name := range r.PostForm["image"] {
		image, err := imageadmin.ParseReference(name)
		if err != nil {
			return nil, err
		}
		if image.Tag == "" && image.Digest == "" {
			return nil, badRequest("%q has neither a tag nor a digest.", name)
		}
		if err := checkChange(r, imageadmin.ActionDelete, image.Repository); err != nil {
			return nil, err
		}
		wanted = append(wanted, image)
	}
	result, err := c.Operator(r).Remove(ctx, wanted, r.isSet("dry_run"))
	for i, image := range result.Images {
		result.Images[i].Running = r.viewer.mask(image.Running)
	}
	return result, err
}

func (c *commandRoutes) removeRepository(ctx context.Context, r *request) (any, error) {
	repository := r.PostForm.Get("repository")
	if err := checkChange(r, imageadmin.ActionDelete, repository); err != nil {
		return nil, err
	}
	result, err := c.Operator(r).RemoveRepository(ctx, repository, r.isSet("dry_run"), func(int, int) {})
	result.Running = r.viewer.mask(result.Running)
	return result, err
}

func (c *commandRoutes) restoreImage(ctx context.Context, r *request) (any, error) {
	image, err := imageadmin.ParseReference(r.PostForm.Get("image"))
	if err != nil {
		return nil, err
	}
	if err := checkChange(r, imageadmin.ActionUndelete, image.Repository); err != nil {
		return nil, err
	}
	return c.Operator(r).Undelete(ctx, image, r.isSet("dry_run"))
}

func (c *commandRoutes) freeRepository(ctx context.Context, r *request) (any, error) {
	repository := r.PostForm.Get("repository")
	if err := checkChange(r, imageadmin.ActionPurge, repository); err != nil {
		return nil, err
	}
	if err := c.Freeing.LockContext(ctx); err != nil {
		return nil, err
	}
	defer c.Freeing.Unlock()
	return c.Operator(r).Free(ctx, repository)
}

// Dismissal is the response to dismissing a problem, or to undoing that.
type Dismissal struct {
	Changed bool `json:"changed"` // false if the problem was already in the requested state
}

func (c *commandRoutes) dismiss(r *request) (any, error) {
	change := Change{Action: access.ActionDismiss, User: r.viewer.Name, Problem: r.PostForm.Get("id")}
	if !problem.IsID(change.Problem) {
		return nil, badRequest("This is not the ID of a problem. Copy the ID from the problem's remedy.")
	}
	if r.isSet("undo") {
		change.Action = access.ActionUndismiss
	}
	if err := r.requireAdmin(change); err != nil {
		return nil, err
	}
	changed, err := c.SetDismissed(r.Context(), change.Problem, !r.isSet("undo"))
	if err != nil {
		change.Failure = "failed"
	}
	r.audit(change)
	return Dismissal{changed}, err
}
