package adminapi

import (
	"errors"
	"net/http"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// plan compares a proposed policy with the current one.
func (c *Commands) plan(r *route.Request, proposed ops.PlanRequest) (any, error) {
	if !r.Viewer.Admin {
		return nil, route.NewProblem(http.StatusForbidden, "A plan requires the admin permission.")
	}
	if c.Plan == nil {
		return nil, route.ErrUnknownRoute
	}
	request := plan.Request{Proposal: proposed.Configuration, Files: make(map[string][]byte), MayPull: r.Viewer.MayPull}
	for _, file := range proposed.Files {
		key, content, _ := strings.Cut(file, "\n")
		if !strings.HasPrefix(key, "signatures[") || content == "" {
			return nil, route.BadRequest(`Each entry of "files" must have a key such as signatures[0].file in its first line, followed by the content.`)
		}
		request.Files[key] = []byte(content)
	}
	result, err := c.Plan(r.Untimed, request)
	switch {
	case errors.As(err, new(plan.InvalidError)):
		return nil, route.NewProblem(http.StatusUnprocessableEntity, err.Error())
	case errors.Is(err, plan.ErrBusy):
		return nil, route.NewProblem(http.StatusTooManyRequests, err.Error())
	case errors.Is(err, plan.ErrTooLarge):
		return nil, route.NewProblem(http.StatusRequestEntityTooLarge, err.Error())
	}
	return result, err
}
