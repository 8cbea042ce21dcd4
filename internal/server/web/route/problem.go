package route

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Problem describes an error.
//
// It is an error whose message is shown to the viewer.
type Problem struct {
	Status int `json:"-"`
	// A sentence for people. Its wording can change.
	Message string       `json:"error"`
	Code    apicode.Code `json:"code"`
}

// NewProblem returns a Problem with an HTTP status, and with the code for that status.
func NewProblem(status int, message string) *Problem {
	return &Problem{Status: status, Message: message, Code: apicode.ForStatus(status)}
}

// WithCode returns a copy of p with a more specific code.
func (p *Problem) WithCode(code apicode.Code) *Problem {
	return &Problem{p.Status, p.Message, code}
}

func (p *Problem) Error() string { return p.Message }

// BadRequest returns a Problem with the status 400.
func BadRequest(format string, args ...any) *Problem {
	return NewProblem(http.StatusBadRequest, fmt.Sprintf(format, args...))
}

// NotFound returns a Problem with the status 404.
func NotFound(message string) *Problem { return NewProblem(http.StatusNotFound, message) }

// ErrUnknownRoute refuses a path that has no route.
var ErrUnknownRoute = NotFound("There is no such page.").WithCode(apicode.UnknownRoute)

// ErrNoLogin refuses an anonymous request.
var ErrNoLogin = NewProblem(http.StatusUnauthorized, "This route requires a login.")

// Explain converts an error into a message for the viewer, and logs unexpected errors.
func (r *Request) Explain(err error) *Problem {
	return r.router.markTemporary(r.Request, r.router.explain(r.Request, r.forPeople(err)))
}

// forPeople replaces a terse error with a sentence, unless the client wants JSON.
func (r *Request) forPeople(err error) error {
	switch {
	case r.WantsJSON():
	case errors.Is(err, ErrNoLogin):
		return NewProblem(http.StatusUnauthorized, "Sign in to continue.")
	case errors.Is(err, images.ErrPrecondition):
		return ErrChanged
	case errors.Is(err, images.ErrNotDeleted):
		return NewProblem(http.StatusConflict, "There is nothing to restore. It has been restored or pushed again since you opened the page.")
	case errors.Is(err, images.ErrTooLate):
		return NewProblem(http.StatusConflict, "This image has been removed permanently, so it can no longer be restored. Push it again.")
	}
	return err
}

func (rt *Router) explain(r *http.Request, err error) *Problem {
	var known *Problem
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, images.ErrNameUnknown), errors.Is(err, images.ErrTagUnknown), errors.Is(err, images.ErrManifestUnknown),
		errors.Is(err, images.ErrNameInvalid), errors.Is(err, images.ErrTagInvalid), errors.Is(err, images.ErrDigestInvalid):
		return NewProblem(http.StatusNotFound, "This name does not exist, or you do not have permission to see it.")
	case errors.As(err, new(*images.PolicyError)), errors.As(err, new(*images.InUseError)), errors.Is(err, images.ErrBeingDeleted):
		return NewProblem(http.StatusConflict, err.Error())
	case errors.Is(err, images.ErrTooLate), errors.Is(err, images.ErrNotDeleted), errors.Is(err, images.ErrPrecondition):
		return NewProblem(http.StatusConflict, err.Error())
	case errors.Is(err, images.ErrRunning):
		return NewProblem(http.StatusConflict, err.Error()+`, so its deletion needs consent; confirm it on the page, or set "yes"`)
	case kv.IsDamage(err), errors.Is(err, kv.ErrOverlayFull):
		return NewProblem(http.StatusServiceUnavailable, StorageMessage(err))
	case r.Context().Err() != nil:
		return NewProblem(http.StatusServiceUnavailable, "The request was canceled.")
	}
	rt.opt.Logger.Error("cannot render a page", "path", r.URL.Path, "error", err)
	return NewProblem(http.StatusServiceUnavailable, StorageMessage(err))
}

// StorageMessage describes a failure of the storage, with its remedy, for pages and the JSON API.
// It omits the error's details, which the caller should log.
func StorageMessage(err error) string {
	switch {
	case kv.IsDamage(err):
		return `Stored data that this request needs is damaged. The command "status" has the remedy.`
	case errors.Is(err, kv.ErrOverlayFull):
		return kv.ErrOverlayFull.Error()
	case kv.IsNoSpace(err):
		return `The disk is full. Run "garbage-collect --now" on the server, and try again.`
	}
	return "The storage is unavailable or failed. Try again in a moment; the registry's log has the reason."
}
