package web

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// FreePlan describes the repositories of a quota in which the user can free space.
//
// It lists the repositories under that quota whose deleted images the viewer may remove
// permanently.
type FreePlan struct {
	Scope        string           `json:"scope"`
	Repositories []FreeRepository `json:"repositories" jsonschema:"nullable"` // sorted by number of deletions, highest first
	More         int              `json:"more,omitempty"`                     // the number of repositories that are not listed
	Read         time.Time        `json:"read,omitzero"`                      // when the deletions were counted
}

// FreeRepository describes a repository with deleted images.
type FreeRepository struct {
	Name    string `json:"name"`
	Deleted int    `json:"deleted"` // the number of deletions that would become permanent
}

// Freed describes the numbers of removed manifests and blobs, and the quotas afterwards.
//
// It is the result of permanently removing deleted images to reclaim space.
type Freed struct {
	Manifests int             `json:"manifests"`
	Blobs     int             `json:"blobs"`
	Quotas    []reports.Quota `json:"quotas" jsonschema:"nullable"` // the quotas of the selected repositories after the operation
	// UnfinishedPushes describes the recently uploaded layers that no manifest refers to. They were
	// not removed, because their manifest may still be pushed.
	UnfinishedPushes db.AwaitedBlobs `json:"unfinished_pushes,omitzero"`
}

// freeReportAge is how long a reports.FreeReport stays usable after it was computed in the
// background. If the waiting browser does not reload its page within this time, the report is
// computed again.
const freeReportAge = 10 * time.Second

// currentFreeReport returns the data for the page that confirms a permanent removal. The removal
// cannot be undone, so the data must be current, and each report is shown only once.
//
// A JSON client waits for the report. For a browser, the report is computed in the background, and
// ready is false until it is complete.
func (h *Handler) currentFreeReport(r *route.Request, scope string) (report reports.FreeReport, ready bool, err error) {
	if r.WantsJSON() {
		report, err = h.reports.ReadFreeReport(r.Context(), strings.TrimSuffix(scope, "/"))
		return report, true, err
	}
	h.reports.Freeable.Expire(freeReportAge)
	now := h.reports.Freeable.Get(r.Context(), listWait)
	ready = !now.Old && !now.At.IsZero()
	if ready {
		h.reports.Freeable.Changed()
	}
	return now.Value, ready, now.Err
}

// confirmFree shows which deletions would become permanent if the viewer freed the space in a
// quota.
func (h *Handler) confirmFree(r *route.Request) (*route.Page, error) {
	v := &FreePlan{Scope: r.Query("scope")}
	p := &route.Page{Title: "Free space in " + v.Scope, Section: "space", Template: "free.html", View: v}
	unknown := route.NotFound("There is no such quota, or you may not free space in it.")
	known := h.reports.Quotas.Get(r.Context(), maxWait(r, listWait))
	if known.At.IsZero() && known.Err == nil && !r.WantsJSON() {
		p.Unfinished = true
		return p, nil
	}
	if !slices.ContainsFunc(reports.VisibleQuotas(known.Value, r.Viewer), func(q reports.Quota) bool { return q.Scope == v.Scope && q.MayFree }) {
		return nil, unknown
	}
	report, ready, err := h.currentFreeReport(r, v.Scope)
	if err != nil {
		return nil, err
	}
	if !ready {
		p.Unfinished = true
		return p, nil
	}
	at := slices.IndexFunc(report.Quotas, func(q usage.QuotaUsage) bool { return q.Scope == v.Scope })
	if at < 0 {
		return nil, unknown
	}
	v.Read = report.Read
	only := r.Query("repository")
	for _, name := range report.Quotas[at].Repositories {
		if r.Viewer.MayFree(name) && (only == "" || name == only) {
			v.Repositories = append(v.Repositories, FreeRepository{name, report.Deletions[name]})
		}
	}
	slices.SortStableFunc(v.Repositories, func(a, b FreeRepository) int { return cmp.Compare(b.Deleted, a.Deleted) })
	if len(v.Repositories) > maxSelected {
		v.Repositories, v.More = v.Repositories[:maxSelected], len(v.Repositories)-maxSelected
	}
	return p, nil
}

// free permanently removes the deleted images of the selected repositories.
func (h *Handler) free(r *route.Request) (*route.Page, error) {
	repositories := r.PostForm["repository"]
	before, err := time.Parse(time.RFC3339, r.PostForm.Get("before"))
	if err != nil && r.PostForm.Has("before") {
		return nil, route.BadRequest(`The parameter "before" must be a time such as 2026-12-01T10:00:00Z.`)
	}
	if len(repositories) == 0 || len(repositories) > maxSelected {
		return nil, route.NewProblem(http.StatusBadRequest, "Select between 1 and "+strconv.Itoa(maxSelected)+" repositories.")
	}
	for _, name := range repositories {
		if err := r.CheckChange(access.ActionPurge, name); err != nil {
			return nil, err
		}
	}
	if !r.WantsJSON() { // A script repeats the request after route.Timeout, but a browser waits.
		r.ExtendTimeout(cleanupTimeout)
	}
	done, err := h.operator(r).FreeQuotas(r.Context(), before, repositories...)
	v := &Freed{Manifests: done.Erased, Blobs: done.Links, UnfinishedPushes: done.Awaited}
	if err != nil && r.Context().Err() != nil {
		return nil, route.NewProblem(http.StatusServiceUnavailable, "The time for one request did not suffice. Repeat it to continue.")
	}
	if err != nil {
		return nil, err
	}
	v.Quotas = slices.DeleteFunc(reports.VisibleQuotas(h.reports.Quotas.Get(r.Context(), route.Timeout).Value, r.Viewer), func(q reports.Quota) bool {
		return !slices.ContainsFunc(repositories, func(name string) bool {
			return name == strings.TrimSuffix(q.Scope, "/") || strings.HasSuffix(q.Scope, "/") && strings.HasPrefix(name, q.Scope)
		})
	})
	return h.confirmed(r, "space", v.summary(), v), nil
}

func (v *Freed) summary() string {
	text := "Removed " + many(v.Manifests, "manifest") + " and " + many(v.Blobs, "blob") + "."
	if awaited := v.UnfinishedPushes; awaited.Bytes > 0 {
		text += " Recently uploaded layers stay, because a push may still need them. To remove them, free space again after " + awaited.Until.UTC().Format("15:04 UTC") + "."
	}
	return text + " To free more, delete images first, including untagged ones."
}
