package web

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonescape"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// shownEvents is the default number of audit events on the page, and moreEvents is the larger
// number that the viewer can choose.
const (
	shownEvents = 100
	moreEvents  = 1000
)

// A paused download keeps its records in memory until auditDownloadTimeout has passed.
const (
	maxAuditDownloads    = 4
	auditDownloadTimeout = 30 * time.Minute
)

func (h *Handler) addAuditRoutes() {
	h.router.Action("/ui/audit/search", route.ParametersOf[AuditSearchRequest](), submitAuditSearch)
	h.router.Page("GET /ui/audit/download", h.downloadAudit)
	h.router.Page("GET /ui/pulled/{reference...}", route.Limited(h.readers.searches, h.pulledBy))
	h.router.Page("GET /ui/used/{reference...}", route.Limited(h.readers.searches, h.used))
}

// submitAuditSearch redirects to the results. The page posts a search with a token's secret, so
// that the secret reaches no URL, and thus no proxy's log.
func submitAuditSearch(r *route.Request) (*route.Page, error) {
	s := AuditSearch{Search: auditsearch.WithoutSecrets(r.PostForm.Get("q")), Since: r.PostForm.Get("since"), Until: r.PostForm.Get("until")}
	query := s.URLQuery()
	if n := r.PostForm.Get("n"); n != "" {
		query.Set("n", n)
	}
	return &route.Page{Redirect: "access?" + query.Encode(), View: &s, IsQuestion: true}, nil
}

// AuditSearch describes a search of the audit log, without secrets.
type AuditSearch struct {
	// Search selects the audit events that contain all of its words.
	Search string `json:"search,omitempty"`
	Since  string `json:"since,omitempty"` // the first day of the audit events, such as 2026-12-01
	Until  string `json:"until,omitempty"`
	Rows   int    `json:"-"`
}

func auditSearchOf(r *route.Request) AuditSearch {
	return AuditSearch{Search: auditsearch.WithoutSecrets(strings.TrimSpace(r.Query("q"))), Since: r.Query("since"), Until: r.Query("until")}
}

// URLQuery returns the parameters of the search.
func (s *AuditSearch) URLQuery() url.Values {
	query := url.Values{"view": {"audit"}}
	for name, value := range map[string]string{"q": s.Search, "since": s.Since, "until": s.Until} {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// auditQuery validates a search.
func (h *Handler) auditQuery(r *route.Request, s AuditSearch) (q auditsearch.Query, err error) {
	const wrongDate = "Write dates in the form 2026-12-01."
	if s.Since != "" {
		if q.Since, err = time.Parse(time.DateOnly, s.Since); err != nil {
			return q, route.InField("since", route.BadRequest(wrongDate))
		}
	}
	if q.Before, err = continuationOf(r); err != nil {
		return q, err
	}
	if s.Until != "" {
		last, err := time.Parse(time.DateOnly, s.Until)
		if err != nil {
			return q, route.InField("until", route.BadRequest(wrongDate))
		}
		if last.Before(q.Since) {
			return q, route.InField("until", route.BadRequest("The last day is before the first one."))
		}
		if end := last.AddDate(0, 0, 1); q.Before.IsZero() || end.Before(q.Before) {
			q.Before = end
		}
	}
	q.Limit = cmp.Or(s.Rows, shownEvents)
	q.Words, err = searchWords(s.Search)
	for i, word := range q.Words {
		q.Words[i] = h.withoutOwnHost(r, word)
	}
	return q, err
}

// continuationOf returns the time before which a request continues a search, or zero.
func continuationOf(r *route.Request) (time.Time, error) {
	text := r.Query("before")
	if text == "" {
		return time.Time{}, nil
	}
	before, err := time.Parse(time.RFC3339Nano, text)
	before = before.UTC()
	isValid := err == nil && before.After(time.Time{})
	if !isValid {
		return before, route.BadRequest("Write the parameter before in the form 2026-12-01T08:00:00Z.")
	}
	return before, nil
}

// searchTrail limits how many searches hold files of the trail in memory.
func (h *Handler) searchTrail(ctx context.Context, search func() (auditsearch.Found, error)) (auditsearch.Found, error) {
	return route.WithSemaphore(ctx, h.readers.trail, 1, search)
}

func (h *Handler) searchAudit(ctx context.Context, q auditsearch.Query) (auditsearch.Found, error) {
	return h.searchTrail(ctx, func() (auditsearch.Found, error) { return h.opt.AuditSearch.Search(ctx, q) })
}

// readAudit finds the audit events that match the search in v.
func (h *Handler) readAudit(r *route.Request, v *Access, hideRoutine bool) error {
	q, err := h.auditQuery(r, v.AuditSearch)
	if err != nil {
		return err
	}
	q.HideRoutine = hideRoutine
	found, err := h.searchAudit(r.Context(), q)
	if err != nil {
		return err
	}
	for _, e := range found.Entries {
		v.Audit = append(v.Audit, auditsearch.EventOf(e))
	}
	v.AuditCoverage = &found.Coverage
	switch {
	case found.Coverage.Next.IsZero():
	case len(v.Audit) >= q.Limit:
		v.AuditNotices.Add("Only the newest %d matching events are shown.", q.Limit)
	default:
		v.AuditNotices.Add(stoppedEarly)
	}
	v.AuditNotices.Merge(found.Notices(true))
	return nil
}

const stoppedEarly = "The search has stopped after a few seconds, before it reached the earlier days."

// downloadAudit sends all results of a search as JSON lines, newest first, and then its gaps.
func (h *Handler) downloadAudit(r *route.Request) (*route.Page, error) {
	if !r.Viewer.MayAudit() || h.opt.Tokens == nil {
		return nil, route.NewProblem(http.StatusForbidden, "Reading the audit log requires the audit permission.")
	}
	q, err := h.auditQuery(r, auditSearchOf(r))
	if err != nil {
		return nil, err
	}
	if !h.readers.auditDownloads.TryAcquire(1) {
		return nil, route.NewProblem(http.StatusServiceUnavailable, "Too many downloads of the audit log are running. Try again when one has finished.")
	}
	release := func() { h.readers.auditDownloads.Release(1) }
	return &route.Page{Release: release, Stream: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), auditDownloadTimeout)
		defer cancel()
		control := http.NewResponseController(w)
		_ = control.SetWriteDeadline(time.Now().Add(auditDownloadTimeout)) // Tests have no deadlines.
		defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
		w.Header().Set("Content-Type", "application/jsonl")
		w.Header().Set("Content-Disposition", `attachment; filename="audit.jsonl"`)
		if err := h.writeAudit(ctx, w, q); err != nil {
			if r.Context().Err() == nil { // Otherwise, the client is gone.
				h.opt.Logger.Warn("a download of the audit log has failed", "path", r.URL.Path, "error", err)
			}
			panic(http.ErrAbortHandler) // An incomplete download must not look complete.
		}
	})}, nil
}

func (h *Handler) writeAudit(ctx context.Context, w http.ResponseWriter, q auditsearch.Query) error {
	write := func(entries []trail.Entry) error {
		for _, e := range entries {
			line, err := json.Marshal(e)
			if err != nil {
				return err
			}
			if _, err := w.Write(append(jsonescape.Controls(line), '\n')); err != nil {
				return err
			}
		}
		return nil
	}
	search := func(q auditsearch.Query) (auditsearch.Found, error) { return h.searchAudit(ctx, q) }
	return h.opt.AuditSearch.Download(q, search, write)
}
