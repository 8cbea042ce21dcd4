package route

import (
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// This file decides how much of a request's body is kept in memory, before any of it is read.
//
// Most permissions depend on a repository that the body names, and the audit log records that name
// even for a refusal. A viewer who has a route's permission nowhere may therefore send a small
// body, which is enough for the handler to refuse the request.

// SmallBody is the size in bytes of a body that every viewer may send.
const SmallBody = 64 << 10

// BodyRule says who may send more than SmallBody to a route, and how much.
type BodyRule struct {
	Limit     int64 // in bytes
	Permitted func(*access.Viewer) bool
	Needs     string // describes permitted, for the refusal
}

// HasPermission returns a test of whether a viewer may perform an action in any repository.
func HasPermission(action string) func(*access.Viewer) bool {
	return func(v *access.Viewer) bool { return v.MaySomewhere == nil || v.MaySomewhere(action) }
}

// MaxBytes returns the maximum size of a body. For the zero rule, that is SmallBody.
func (b BodyRule) MaxBytes() int64 { return max(b.Limit, SmallBody) }

func (r *Request) bodyRule() BodyRule { return r.router.opt.BodyRules[r.Pattern] }

// maySendLargeBody reports whether the viewer may send more than SmallBody to the request's route.
func (r *Request) maySendLargeBody() bool {
	rule := r.bodyRule()
	return rule.Permitted != nil && rule.Permitted(r.Viewer)
}

// ReadBody reads the request's body, within the request's deadline.
func (r *Request) ReadBody() ([]byte, error) {
	control := http.NewResponseController(r.Writer)
	deadline, _ := r.Context().Deadline()
	// Ignore the errors: the response writers in tests do not support deadlines.
	_ = control.SetReadDeadline(deadline)
	kept := int64(SmallBody)
	if r.maySendLargeBody() {
		kept = r.bodyRule().MaxBytes()
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, kept))
	var discarded int64
	if err == nil {
		// Read the rest, because a client that is still sending may miss the refusal.
		discarded, err = io.Copy(io.Discard, r.Body)
	}
	if err != nil {
		return nil, BadRequest("The request body is incomplete or larger than %s.", humanize.IBytes(uint64(r.bodyRule().MaxBytes())))
	}
	_ = control.SetReadDeadline(time.Time{})
	if discarded > 0 {
		message := fmt.Sprintf("This request requires %s, and a registry that accepts changes.", r.bodyRule().Needs)
		return nil, NewProblem(http.StatusForbidden, message)
	}
	return body, nil
}

// WithBodyBudget wraps a handler so that the large bodies of its concurrent requests fit into
// budget, which counts bytes.
func WithBodyBudget(budget *semaphore.Weighted, serve func(*Request) (*Page, error)) func(*Request) (*Page, error) {
	return func(r *Request) (*Page, error) {
		if !r.maySendLargeBody() {
			return serve(r)
		}
		size := r.bodyRule().MaxBytes()
		if r.ContentLength >= 0 {
			size = min(size, r.ContentLength)
		}
		return WithSemaphore(r.Context(), budget, size, func() (*Page, error) { return serve(r) })
	}
}
