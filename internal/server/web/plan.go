package web

import (
	"errors"
	"net/http"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
)

var planParameters = parameters{"configuration": textField.required(), "files": listField}

// plan compares a proposed policy with the current one.
func (c *commandRoutes) plan(r *request) (any, error) {
	if !r.viewer.Admin {
		return nil, newProblem(http.StatusForbidden, "A plan requires the admin permission.")
	}
	if c.Plan == nil {
		return nil, notFound("There is no such page.")
	}
	request := plan.Request{Proposal: r.PostForm.Get("configuration"), Files: make(map[string][]byte), MayPull: r.viewer.mayPull}
	for _, file := range r.PostForm["files"] {
		key, content, _ := strings.Cut(file, "\n")
		if !strings.HasPrefix(key, "signatures[") || content == "" {
			return nil, badRequest(`Each entry of "files" must have a key such as signatures[0].file in its first line, followed by the content.`)
		}
		request.Files[key] = []byte(content)
	}
	result, err := c.Plan(r.untimed, request)
	switch {
	case errors.As(err, new(plan.InvalidError)):
		return nil, newProblem(http.StatusUnprocessableEntity, err.Error())
	case errors.Is(err, plan.ErrBusy):
		return nil, newProblem(http.StatusTooManyRequests, err.Error())
	case errors.Is(err, plan.ErrTooLarge):
		return nil, newProblem(http.StatusRequestEntityTooLarge, err.Error())
	}
	return result, err
}
