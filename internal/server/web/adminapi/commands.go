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
	router.Page("GET /ui/commands/name", command(c.resolveName))
	router.Page("GET /ui/commands/ls", route.Limited(listings, command(c.listImages)))
	router.Page("GET /ui/commands/deleted", route.Limited(measurements, command(c.listDeleted)))
	router.Page("GET /ui/commands/history", route.Limited(listings, command(c.tagHistory)))
	router.Page("GET /ui/commands/du", route.Limited(measurements, command(c.measureSpace)))
	router.Action("/ui/commands/rm", route.Parameters{"image": route.ListField.Required(), "dry_run": route.BoolField},
		route.Limited(changes, command(c.removeImages)))
	router.Action("/ui/commands/repository-rm", route.Parameters{"repository": route.TextField.Required(), "dry_run": route.BoolField},
		route.Limited(changes, command(c.removeRepository)))
	router.Action("/ui/commands/undelete", route.Parameters{"image": route.TextField.Required(), "dry_run": route.BoolField},
		route.Limited(changes, command(c.restoreImage)))
	router.Action("/ui/commands/free", route.Parameters{"repository": route.TextField.Required()}, route.Limited(changes, command(c.freeRepository)))
	router.Action("/ui/dismiss", route.Parameters{"id": route.TextField.Required(), "undo": route.BoolField}, route.OnlyJSON(c.dismiss))
	router.Action("/ui/plan", planParameters, route.OnlyJSON(c.plan))
}

// commandFailure is an error response that includes the finished part of the work.
type commandFailure struct {
	*route.Problem
	Result any `json:"result,omitempty"`
}

var statusOfKind = map[imageadmin.Kind]int{
	imageadmin.Invalid: http.StatusBadRequest,
	imageadmin.Unknown: http.StatusNotFound,
	imageadmin.Refused: http.StatusConflict,
}

// command returns the handler of a command's route.
func command(serve func(context.Context, *route.Request) (any, error)) func(*route.Request) (*route.Page, error) {
	return func(r *route.Request) (*route.Page, error) {
		switch {
		case !r.WantsJSON():
			return nil, route.NewProblem(http.StatusNotAcceptable, "This route is available only as JSON.")
		case r.Viewer.IsVisitor() && !route.HasPermission(access.Pull)(r.Viewer):
			return nil, route.ErrNoLogin
		}
		ctx, cancel := context.WithTimeout(r.Untimed, commandTimeout)
		defer cancel()
		r.Request = r.WithContext(ctx)
		result, err := serve(ctx, r)
		if err == nil {
			return &route.Page{Template: route.JSONOnly, View: result}, nil
		}
		failure := commandFailure{Result: result}
		switch status := statusOfKind[imageadmin.KindOf(err)]; {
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

func (c *Commands) resolveName(ctx context.Context, r *route.Request) (any, error) {
	repository := r.Query("repository")
	if err := images.CheckRepository(repository); err != nil {
		return nil, route.BadRequest("%v", err)
	}
	name, err := c.Operator(r).Resolve(ctx, repository)
	if !r.Viewer.MayPull(name.Repository) {
		return nil, hidden(r, repository)
	}
	if denied := r.CheckChange(access.ActionPurge, name.Repository); denied != nil {
		name.FreeDenied = denied.Error()
	}
	return name, err
}

func (c *Commands) listImages(ctx context.Context, r *route.Request) (_ any, err error) {
	var within images.ImageRef
	if name := r.Query("within"); name != "" {
		if within, err = imageadmin.ParseReference(name); err != nil {
			return nil, err
		}
	}
	if within.Digest != "" {
		return nil, route.BadRequest(`The parameter "within" cannot have a digest.`)
	}
	list, err := c.Operator(r).List(ctx, within, r.Query("after"))
	if errors.Is(err, images.ErrNameUnknown) && !r.Viewer.MayPull(within.Repository) {
		return nil, hidden(r, within.Repository)
	}
	return list, err
}

// listDeleted does not use the report of the Deleted page, whose limit applies before any filter.
func (c *Commands) listDeleted(ctx context.Context, r *route.Request) (any, error) {
	within := r.Query("within")
	if err := images.CheckRepository(within); within != "" && err != nil {
		return nil, route.BadRequest("%v", err)
	}
	operator := c.Operator(r)
	operator.Visible = func(repository string) bool { return r.Viewer.MayPull(repository) && r.Viewer.MayRestore(repository) }
	return operator.Deleted(ctx, within)
}

func (c *Commands) tagHistory(ctx context.Context, r *route.Request) (any, error) {
	image, err := imageadmin.ParseReference(r.Query("image"))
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
func (c *Commands) measureSpace(ctx context.Context, r *route.Request) (any, error) {
	q := imageadmin.SpaceQuery{
		Within:  r.Query("within"),
		Unique:  r.Choice("unique", "false", "true") == "true",
		Exact:   r.Choice("exact", "false", "true") == "true",
		Partial: r.Choice("partial", "false", "true") == "true",
	}
	if err := images.CheckRepository(q.Within); q.Within != "" && err != nil {
		return nil, route.BadRequest("%v", err)
	}
	if r.Viewer.Admin {
		return c.Operator(r).Space(ctx, q)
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

func (c *Commands) removeImages(ctx context.Context, r *route.Request) (any, error) {
	var wanted []images.ImageRef
	for _, name := range r.PostForm["image"] {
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
	result, err := c.Operator(r).Remove(ctx, wanted, r.IsSet("dry_run"))
	for i, image := range result.Images {
		result.Images[i].Running = r.Viewer.Mask(image.Running)
	}
	return result, err
}

func (c *Commands) removeRepository(ctx context.Context, r *route.Request) (any, error) {
	repository := r.PostForm.Get("repository")
	if err := checkChange(r, imageadmin.ActionDelete, repository); err != nil {
		return nil, err
	}
	result, err := c.Operator(r).RemoveRepository(ctx, repository, r.IsSet("dry_run"), func(int, int) {})
	result.Running = r.Viewer.Mask(result.Running)
	return result, err
}

func (c *Commands) restoreImage(ctx context.Context, r *route.Request) (any, error) {
	image, err := imageadmin.ParseReference(r.PostForm.Get("image"))
	if err != nil {
		return nil, err
	}
	if err := checkChange(r, imageadmin.ActionUndelete, image.Repository); err != nil {
		return nil, err
	}
	return c.Operator(r).Undelete(ctx, image, r.IsSet("dry_run"))
}

func (c *Commands) freeRepository(ctx context.Context, r *route.Request) (any, error) {
	repository := r.PostForm.Get("repository")
	if err := checkChange(r, imageadmin.ActionPurge, repository); err != nil {
		return nil, err
	}
	return c.Operator(r).Free(ctx, repository)
}

// Dismissal is the response to dismissing a problem, or to undoing that.
type Dismissal struct {
	Changed bool `json:"changed"` // false if the problem was already in the requested state
}

func (c *Commands) dismiss(r *route.Request) (any, error) {
	change := access.Record{Action: access.ActionDismiss, Problem: r.PostForm.Get("id")}
	if !problem.IsID(change.Problem) {
		return nil, route.BadRequest("This is not the ID of a problem. Copy the ID from the problem's remedy.")
	}
	if r.IsSet("undo") {
		change.Action = access.ActionUndismiss
	}
	if err := r.RequireAdmin(change); err != nil {
		return nil, err
	}
	changed, err := c.SetDismissed(r.Context(), change.Problem, !r.IsSet("undo"))
	r.Audit(change.WithOutcome(err))
	return Dismissal{changed}, err
}
