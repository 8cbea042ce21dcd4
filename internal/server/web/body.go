package web

import (
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// This file decides how much of a request's body is kept in memory, before any of it is read.
//
// Most permissions depend on a repository that the body names, and the audit log records that name
// even for a refusal. A viewer who has a route's permission nowhere may therefore send a small
// body, which is enough for the handler to refuse the request.

// smallBody is the size in bytes of a body that every viewer may send.
const smallBody = 64 << 10

const regularBody = 1 << 20

// bodyRule says who may send more than smallBody to a route, and how much.
type bodyRule struct {
	limit     int64 // in bytes
	permitted func(*Viewer) bool
	needs     string // describes permitted, for the refusal
}

var (
	deleterBody = bodyRule{regularBody, hasPermission(Delete), "the delete permission"}
	adminBody   = bodyRule{regularBody, func(v *Viewer) bool { return v.Admin }, "the admin permission"}
	userBody    = bodyRule{regularBody, func(v *Viewer) bool { return v.Name != "" }, "a login"}
)

// bodyRules holds the rules by ServeMux pattern. Other routes accept only smallBody.
var bodyRules = map[string]bodyRule{
	storeScanRoute:             {scan.MaxBytes, hasPermission(Scan), "the scan permission"},
	reportRoute:                {maxReportBytes, hasPermission(Report), "the report permission"},
	"POST /ui/running/confirm": adminBody,
	"POST /ui/running/remove":  adminBody,
	"POST /ui/plan":            adminBody,
	"POST /ui/delete":          deleterBody,
	"POST /ui/undelete":        deleterBody,
	"POST /ui/commands/rm":     deleterBody,
	"POST /ui/free":            deleterBody,
	"POST /ui/tokens/create":   userBody,
	"POST /ui/tokens/revoke":   userBody,
}

func hasPermission(action string) func(*Viewer) bool {
	return func(v *Viewer) bool { return v.MaySomewhere == nil || v.MaySomewhere(action) }
}

// maxBytes returns the maximum size of a body. For the zero rule, that is smallBody.
func (b bodyRule) maxBytes() int64 { return max(b.limit, smallBody) }

func (r *request) bodyRule() bodyRule { return r.router.opt.BodyRules[r.Pattern] }

// maySendLargeBody reports whether the viewer may send more than smallBody to the request's route.
func (r *request) maySendLargeBody() bool {
	rule := r.bodyRule()
	return rule.permitted != nil && rule.permitted(r.viewer)
}

// readBody reads the request's body, within the request's deadline.
func (r *request) readBody() ([]byte, error) {
	control := http.NewResponseController(r.w)
	deadline, _ := r.Context().Deadline()
	// Ignore the errors: the response writers in tests do not support deadlines.
	_ = control.SetReadDeadline(deadline)
	kept := int64(smallBody)
	if r.maySendLargeBody() {
		kept = r.bodyRule().maxBytes()
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, kept))
	var discarded int64
	if err == nil {
		// Read the rest, because a client that is still sending may miss the refusal.
		discarded, err = io.Copy(io.Discard, r.Body)
	}
	if err != nil {
		return nil, badRequest("The request body is incomplete or larger than %s.", humanize.IBytes(uint64(r.bodyRule().maxBytes())))
	}
	_ = control.SetReadDeadline(time.Time{})
	if discarded > 0 {
		message := fmt.Sprintf("This request requires %s, and a registry that accepts changes.", r.bodyRule().needs)
		return nil, newProblem(http.StatusForbidden, message)
	}
	return body, nil
}

// withBodyBudget wraps a handler so that the large bodies of its concurrent requests fit into
// budget, which counts bytes.
func withBodyBudget(budget *semaphore.Weighted, serve func(*request) (*page, error)) func(*request) (*page, error) {
	return func(r *request) (*page, error) {
		if !r.maySendLargeBody() {
			return serve(r)
		}
		size := r.bodyRule().maxBytes()
		if r.ContentLength >= 0 {
			size = min(size, r.ContentLength)
		}
		return withReader(r.Context(), budget, size, func() (*page, error) { return serve(r) })
	}
}
