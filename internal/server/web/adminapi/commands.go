package adminapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// commandTimeout bounds the work on a whole repository, or on the whole registry.
	commandTimeout        = 30 * time.Minute
	maxConcurrentCommands = 8
)

// Commands serves the commands that are given a URL. Only Plan may be nil.
type Commands struct {
	Operator     func(*route.Request) imageadmin.Operator // returns the Operator that acts for the viewer
	Reports      *reports.Cache
	SetDismissed func(ctx context.Context, id string, dismissed bool) (changed bool, err error)
	Plan         func(context.Context, plan.Request) (*plan.Plan, error)
}

// Register adds the routes.
func (c *Commands) Register(router *route.Router) {
	listings := semaphore.NewWeighted(16)
	changes := semaphore.NewWeighted(maxConcurrentCommands)
	measurements := semaphore.NewWeighted(2)
	router.Page(ops.Resolve.Pattern(), query(ops.Resolve, c.resolveName))
	router.Page(ops.List.Pattern(), route.Limited(listings, query(ops.List, c.listImages)))
	router.Page(ops.Deleted.Pattern(), route.Limited(measurements, query(ops.Deleted, c.listDeleted)))
	router.Page(ops.History.Pattern(), route.Limited(listings, query(ops.History, c.tagHistory)))
	router.Page(ops.Space.Pattern(), route.Limited(measurements, query(ops.Space, c.measureSpace)))
	handleChange(router, changes, ops.Remove, c.removeImages)
	handleChange(router, changes, ops.RemoveRepository, c.removeRepository)
	handleChange(router, changes, ops.Undelete, c.restoreImage)
	handleChange(router, changes, ops.Free, c.freeRepository)
	route.HandleJSON(router, ops.Dismiss, c.dismiss)
	route.HandleJSON(router, ops.Plan, c.plan)
}

// command performs the operation of a command.
type command[Request, Result any] func(context.Context, *route.Request, Request) (Result, error)

// query returns the handler of a command that only reads.
func query[Request, Result any](q ops.Query[Request, Result], serve command[Request, Result]) func(*route.Request) (*route.Page, error) {
	return func(r *route.Request) (*route.Page, error) { return serve.respond(r, route.DecodeQuery(r, q)) }
}

// handleChange registers a command that makes changes, and limits its concurrent requests.
func handleChange[Request, Result any](router *route.Router, limit *semaphore.Weighted, op ops.Op[Request, Result], serve command[Request, Result]) {
	route.HandlePage(router, op, func(r *route.Request, request Request) (*route.Page, error) {
		return route.WithSemaphore(r.Context(), limit, 1, func() (*route.Page, error) { return serve.respond(r, request) })
	})
}

// commandFailure is an error response that includes the finished part of the work.
type commandFailure[Result any] struct {
	*route.Problem
	Result Result `json:"result,omitzero"`
}

// StatusOfKind holds the HTTP status of each kind of error that is not a failure of the registry.
var StatusOfKind = map[imageadmin.Kind]int{
	imageadmin.Invalid: http.StatusBadRequest,
	imageadmin.Unknown: http.StatusNotFound,
	imageadmin.Refused: http.StatusConflict,
}

// respond runs the command, and returns its result or its failure.
func (serve command[Request, Result]) respond(r *route.Request, request Request) (*route.Page, error) {
	switch {
	case !r.WantsJSON():
		return nil, route.NewProblem(http.StatusNotAcceptable, "This route is available only as JSON.")
	case r.Viewer.IsVisitor() && !route.HasPermission(access.Pull)(r.Viewer):
		return nil, route.ErrNoLogin
	}
	ctx, cancel := context.WithTimeout(r.Untimed, commandTimeout)
	defer cancel()
	r.Request = r.WithContext(ctx)
	result, err := serve(ctx, r, request)
	if err == nil {
		return &route.Page{Template: route.JSONOnly, View: result}, nil
	}
	failure := commandFailure[Result]{Result: result}
	switch status := StatusOfKind[imageadmin.KindOf(err)]; {
	case status != 0:
		failure.Problem = route.NewProblem(status, err.Error())
	case kv.IsNoSpace(err):
		failure.Problem = route.NewProblem(http.StatusInsufficientStorage, route.StorageMessage(err))
	case errors.As(err, new(imageadmin.Error)):
		// Hide the errors of earlier images from explain, which would take them for the cause.
		failure.Problem = r.Explain(errors.New(err.Error()))
	default:
		failure.Problem = r.Explain(err)
	}
	return &route.Page{Template: route.JSONOnly, View: failure, Status: failure.Status}, nil
}

// hidden returns the error for a repository that the viewer may not pull, whether or not it exists.
func hidden(r *route.Request, repository string) error {
	if r.Viewer.IsVisitor() {
		return route.ErrNoLogin
	}
	return route.NotFound(repository + ": unknown repository, or this login may not pull from it")
}

// checkChange is Request.CheckChange, with the errors that commands expect.
func checkChange(r *route.Request, action, repository string) error {
	if err := images.CheckRepository(repository); err != nil {
		return route.BadRequest("%v", err)
	}
	err := r.CheckChange(action, repository)
	if errors.Is(err, route.ErrHidden) {
		return hidden(r, repository)
	}
	return err
}

func (c *Commands) resolveName(ctx context.Context, r *route.Request, request ops.ResolveRequest) (name imageadmin.ResolvedName, err error) {
	if err := images.CheckRepository(request.Repository); err != nil {
		return name, route.BadRequest("%v", err)
	}
	name, err = c.Operator(r).Resolve(ctx, request.Repository)
	if !r.Viewer.MayPull(name.Repository) {
		return imageadmin.ResolvedName{}, hidden(r, request.Repository)
	}
	if denied := r.CheckChange(access.ActionPurge, name.Repository); denied != nil {
		name.FreeDenied = denied.Error()
	}
	return name, err
}

func (c *Commands) listImages(ctx context.Context, r *route.Request, request ops.ListRequest) (_ *imageadmin.ListPage, err error) {
	var within images.ImageRef
	if request.Within != "" {
		if within, err = imageadmin.ParseReference(request.Within); err != nil {
			return nil, err
		}
	}
	if within.Digest != "" {
		return nil, route.BadRequest(`The parameter "within" cannot have a digest.`)
	}
	list, err := c.Operator(r).List(ctx, within, request.After)
	if errors.Is(err, images.ErrNameUnknown) && !r.Viewer.MayPull(within.Repository) {
		return nil, hidden(r, within.Repository)
	}
	return list, err
}

// listDeleted does not use the report of the Deleted page, whose limit applies before any filter.
func (c *Commands) listDeleted(ctx context.Context, r *route.Request, request ops.DeletedRequest) (*imageadmin.DeletionList, error) {
	if err := images.CheckRepository(request.Within); request.Within != "" && err != nil {
		return nil, route.BadRequest("%v", err)
	}
	operator, viewer := c.Operator(r), r.Viewer.ForUndelete()
	operator.Visible = func(repository string) bool { return viewer.MayPull(repository) && viewer.MayRestore(repository) }
	return operator.Deleted(ctx, request.Within)
}

func (c *Commands) tagHistory(ctx context.Context, r *route.Request, request ops.HistoryRequest) (*imageadmin.History, error) {
	image, err := imageadmin.ParseReference(request.Image)
	if err != nil {
		return nil, err
	}
	if !r.Viewer.MayPull(image.Repository) {
		return nil, hidden(r, image.Repository)
	}
	return c.Operator(r).History(ctx, image)
}

// measureSpace gives an administrator the report of the local command. Other viewers get theirs
// from the data of the Space page, whose refreshes are rate-limited.
func (c *Commands) measureSpace(ctx context.Context, r *route.Request, request ops.SpaceRequest) (*imageadmin.SpaceReport, error) {
	q := imageadmin.SpaceQuery(request)
	if err := images.CheckRepository(q.Within); q.Within != "" && err != nil {
		return nil, route.BadRequest("%v", err)
	}
	if r.Viewer.Admin {
		report, err := c.Operator(r).Space(ctx, q)
		if err != nil {
			return nil, err
		}
		report.Omit(func(repository string) bool { return !r.Viewer.MayList(repository) })
		return report, nil
	}
	return q.Measure(ctx, c.Operator(r).Store.Records(), func(ctx context.Context) (*imageadmin.SpaceReport, error) {
		return c.measureVisibleSpace(ctx, r, q)
	})
}

func (c *Commands) measureVisibleSpace(ctx context.Context, r *route.Request, q imageadmin.SpaceQuery) (*imageadmin.SpaceReport, error) {
	c.Reports.Space.Refresh()
	c.Reports.Quotas.Refresh()
	space := c.Reports.Space.Get(ctx, commandTimeout)
	quotas := c.Reports.Quotas.Get(ctx, commandTimeout)
	if err := cmp.Or(space.Err, quotas.Err, ctx.Err()); err != nil {
		return nil, err
	}
	if space.At.IsZero() {
		return nil, route.ErrBusy
	}
	report, err := imageadmin.VisibleSpace(space.Value.Shares, q, r.Viewer.MayPull)
	if err != nil {
		return nil, err
	}
	isSelected := func(repository string) bool { return q.Includes(repository) && r.Viewer.MayPull(repository) }
	for _, quota := range reports.VisibleQuotas(quotas.Value, r.Viewer) {
		if slices.ContainsFunc(quota.Repositories, isSelected) {
			report.Quotas = append(report.Quotas, quota.QuotaUsage)
		}
	}
	if q.Within != "" && len(report.Repositories)+len(report.Quotas) == 0 {
		return nil, hidden(r, q.Within)
	}
	return report, nil
}

func (c *Commands) removeImages(ctx context.Context, r *route.Request, request ops.RemoveRequest) (*imageadmin.Removals, error) {
	var wanted []images.ImageRef
	for _, name := range request.Images {
		image, err := imageadmin.ParseReference(name)
		if err != nil {
			return nil, err
		}
		if image.Tag == "" && image.Digest == "" {
			return nil, route.BadRequest("%q has neither a tag nor a digest.", name)
		}
		if err := checkChange(r, imageadmin.ActionDelete, image.Repository); err != nil {
			return nil, err
		}
		wanted = append(wanted, image)
	}
	result, err := c.Operator(r).Remove(ctx, wanted, imageadmin.RemoveOptions{DryRun: request.DryRun, Yes: request.Yes})
	for i, image := range result.Images {
		result.Images[i].Running = r.Viewer.Mask(image.Running)
	}
	return result, err
}

func (c *Commands) removeRepository(ctx context.Context, r *route.Request, request ops.RemoveRepositoryRequest) (*imageadmin.RemovedRepository, error) {
	if err := checkChange(r, imageadmin.ActionDelete, request.Repository); err != nil {
		return nil, err
	}
	result, err := c.Operator(r).RemoveRepository(ctx, request.Repository, imageadmin.RemoveOptions{DryRun: request.DryRun, Yes: request.Yes}, func(int, int) {})
	result.Running = r.Viewer.Mask(result.Running)
	return result, err
}

func (c *Commands) restoreImage(ctx context.Context, r *route.Request, request ops.UndeleteRequest) (*imageadmin.Restoration, error) {
	image, err := imageadmin.ParseReference(request.Image)
	if err != nil {
		return nil, err
	}
	if err := checkChange(r, imageadmin.ActionUndelete, image.Repository); err != nil {
		return nil, err
	}
	return c.Operator(r).Undelete(ctx, image, request.DryRun)
}

func (c *Commands) freeRepository(ctx context.Context, r *route.Request, request ops.FreeRequest) (imageadmin.FreedQuota, error) {
	if err := checkChange(r, imageadmin.ActionPurge, request.Repository); err != nil {
		return imageadmin.FreedQuota{}, err
	}
	return c.Operator(r).Free(ctx, request.Repository)
}

func (c *Commands) dismiss(r *route.Request, request ops.DismissRequest) (ops.Dismissal, error) {
	change := access.Record{Action: access.ActionDismiss, Problem: request.ID}
	if !problem.IsID(change.Problem) {
		return ops.Dismissal{}, route.BadRequest("This is not the ID of a problem. Copy the ID from the problem's remedy.")
	}
	if request.Undo {
		change.Action = access.ActionUndismiss
	}
	if err := r.RequireAdmin(change); err != nil {
		return ops.Dismissal{}, err
	}
	changed, err := c.SetDismissed(r.Context(), change.Problem, !request.Undo)
	r.Audit(change.WithOutcome(err))
	return ops.Dismissal{Changed: changed}, err
}
