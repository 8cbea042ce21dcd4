package web

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// Quota is a storage quota with its current usage, as the pages show it.
type Quota struct {
	usage.QuotaUsage
	// MayFree reports whether the viewer may permanently remove deleted images to make room.
	MayFree bool `json:"may_free"`
	// Untagged lists the quota's repositories that have untagged images, with the most bytes first.
	Untagged []usage.Space `json:"-"`
}

// FreePlan is the confirmation page for freeing space in a quota. It lists the repositories under
// that quota whose deleted images the viewer may remove permanently.
type FreePlan struct {
	Scope        string           `json:"scope"`
	Repositories []FreeRepository `json:"repositories"`   // sorted by number of deletions, highest first
	More         int              `json:"more,omitempty"` // the number of further repositories that the page omits
}

// FreeRepository is a row of a FreePlan.
type FreeRepository struct {
	Name    string `json:"name"`
	Deleted int    `json:"deleted"` // the number of deletions that would become permanent
}

// Freed is the result of permanently removing deleted images to reclaim space.
type Freed struct {
	Manifests int     `json:"manifests"`
	Blobs     int     `json:"blobs"`
	Quotas    []Quota `json:"quotas"` // the quotas of the selected repositories after the operation
	// UnfinishedPushes describes the recently uploaded layers that no manifest refers to. They were
	// not removed, because their manifest may still be pushed.
	UnfinishedPushes db.AwaitedBlobs `json:"unfinished_pushes,omitzero"`
}

const (
	// actionPurge is the audit log's name for a permanent removal.
	actionPurge = "purge"
)

func (c *reportCache) readQuotas(ctx context.Context) ([]usage.QuotaUsage, error) {
	return c.opt.Usage.Quotas(ctx, "")
}

// mayFree reports whether the viewer may permanently remove the deleted images of a repository.
// This requires the same permissions as restoring them.
func (v *Viewer) mayFree(repository string) bool {
	return v.mayPull(repository) && v.mayRestore(repository)
}

// visibleQuotas returns the quotas that the viewer may see. An administrator sees all of them. Any
// other viewer sees a quota if the viewer may push to a repository that it covers. This leaks
// nothing, because the error for a push that exceeds the quota reveals the same numbers.
func visibleQuotas(all []usage.QuotaUsage, viewer *Viewer) (list []Quota) {
	mayPush := func(repository string) bool { return viewer.May(Push, repository) }
	for _, q := range all {
		if viewer.Admin || mayPush(strings.TrimSuffix(q.Scope, "/")) || slices.ContainsFunc(q.Repositories, mayPush) {
			list = append(list, Quota{QuotaUsage: q, MayFree: q.MaxBytes > 0 && slices.ContainsFunc(q.Repositories, viewer.mayFree)})
		}
	}
	return list
}

// freeReport holds the data for a FreePlan, the confirmation page for freeing space in a quota.
type freeReport struct {
	quotas    []usage.QuotaUsage
	deletions map[string]int // the number of restorable deletions of images, by repository
}

// readFreeReport reads the quotas for the given repository or name prefix. It also counts the
// deletions of images that can still be restored, for every repository of the registry.
func (c *reportCache) readFreeReport(ctx context.Context, within string) (report freeReport, err error) {
	if report.quotas, err = c.opt.Usage.Quotas(ctx, within); err != nil {
		return report, err
	}
	deleted, err := c.opt.Usage.Deleted(ctx, math.MaxInt)
	report.deletions = make(map[string]int)
	for _, d := range deleted {
		// Skip an entry that deleted only a tag. Freeing space does not make such a deletion
		// permanent, because the tag's image still exists.
		if d.Cleanup != "" {
			report.deletions[d.Repository] += d.Manifests
		} else if d.Manifests > 0 {
			report.deletions[d.Repository]++
		}
	}
	return report, err
}

// freeReportAge is how long a freeReport stays usable after it was computed in the background. If
// the waiting browser does not reload its page within this time, the report is computed again.
const freeReportAge = 10 * time.Second

// currentFreeReport returns the data for the page that confirms a permanent removal. The removal
// cannot be undone, so the data must be current, and each report is shown only once.
//
// A JSON client waits for the report. For a browser, the report is computed in the background, and
// ready is false until it is complete.
func (h *Handler) currentFreeReport(r *request, scope string) (report freeReport, ready bool, err error) {
	if r.wantsJSON() {
		report, err = h.reports.readFreeReport(r.Context(), strings.TrimSuffix(scope, "/"))
		return report, true, err
	}
	h.reports.freeable.expire(freeReportAge)
	now := h.reports.freeable.get(r.Context(), listWait)
	ready = !now.Old && !now.At.IsZero()
	if ready {
		h.reports.freeable.changed()
	}
	return now.Value, ready, now.Err
}

// deletionsChanged invalidates the cached reports of deleted images, including a report that is
// still being read.
func (c *reportCache) deletionsChanged() {
	c.deleted.changed()
	c.freeable.changed()
}

// confirmFree shows which deletions would become permanent if the viewer freed the space in a
// quota.
func (h *Handler) confirmFree(r *request) (*page, error) {
	v := &FreePlan{Scope: r.query("scope")}
	p := &page{Title: "Free space in " + v.Scope, Section: "space", template: "free.html", view: v}
	unknown := notFound("There is no such quota, or you may not free space in it.")
	known := h.reports.quotas.get(r.Context(), maxWait(r, listWait))
	if known.At.IsZero() && known.Err == nil && !r.wantsJSON() {
		p.Unfinished = true
		return p, nil
	}
	if !slices.ContainsFunc(visibleQuotas(known.Value, r.viewer), func(q Quota) bool { return q.Scope == v.Scope && q.MayFree }) {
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
	at := slices.IndexFunc(report.quotas, func(q usage.QuotaUsage) bool { return q.Scope == v.Scope })
	if at < 0 {
		return nil, unknown
	}
	only := r.query("repository")
	for _, name := range report.quotas[at].Repositories {
		if r.viewer.mayFree(name) && (only == "" || name == only) {
			v.Repositories = append(v.Repositories, FreeRepository{name, report.deletions[name]})
		}
	}
	slices.SortStableFunc(v.Repositories, func(a, b FreeRepository) int { return cmp.Compare(b.Deleted, a.Deleted) })
	if len(v.Repositories) > maxSelected {
		v.Repositories, v.More = v.Repositories[:maxSelected], len(v.Repositories)-maxSelected
	}
	return p, nil
}

// free permanently removes the deleted images of the selected repositories.
func (h *Handler) free(r *request) (*page, error) {
	repositories := r.PostForm["repository"]
	if len(repositories) == 0 || len(repositories) > maxSelected {
		return nil, newProblem(http.StatusBadRequest, "Select between 1 and "+strconv.Itoa(maxSelected)+" repositories.")
	}
	for _, name := range repositories {
		if images.CheckRepository(name) != nil || !r.viewer.mayPull(name) {
			return nil, notFound("There is no repository of this name, or you may not see it.")
		}
		if !r.viewer.mayFree(name) {
			err := forbidden(r, "free space in "+name)
			r.audit(Change{Action: actionPurge, User: r.viewer.Name, Repository: name, Denied: err.Error()})
			return nil, err
		}
	}
	if h.freeing.LockContext(r.Context()) != nil {
		return nil, newProblem(http.StatusServiceUnavailable, "Another request is freeing space. Try again in a moment.")
	}
	defer h.freeing.Unlock()
	if !r.wantsJSON() { // A script repeats the request after pageTimeout, but a browser waits.
		r.extendTimeout(cleanupTimeout)
	}
	done, err := h.opt.Collector.FreeQuota(r.Context(), repositories)
	v := &Freed{Manifests: done.Erased, Blobs: done.Links, UnfinishedPushes: done.Awaited}
	// Write the audit log and invalidate the caches even after an error, if something was removed
	// before the error occurred.
	if err == nil || v.Manifests+v.Blobs > 0 {
		for _, name := range repositories {
			r.audit(Change{Action: actionPurge, User: r.viewer.Name, Repository: name})
			h.Changed(name)
		}
		h.reports.deletionsChanged()
		h.reports.space.changed()
		h.reports.quotas.changed()
	}
	if err != nil && r.Context().Err() != nil {
		return nil, newProblem(http.StatusServiceUnavailable, "There was too much to remove in one request. Repeat it to continue.")
	}
	if err != nil {
		return nil, err
	}
	v.Quotas = slices.DeleteFunc(visibleQuotas(h.reports.quotas.get(r.Context(), pageTimeout).Value, r.viewer), func(q Quota) bool {
		return !slices.ContainsFunc(repositories, func(name string) bool {
			return name == strings.TrimSuffix(q.Scope, "/") || strings.HasSuffix(q.Scope, "/") && strings.HasPrefix(name, q.Scope)
		})
	})
	return &page{Title: "Free space", Section: "space", template: "freed.html", view: v}, nil
}
