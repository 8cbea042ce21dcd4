package web

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// SpacePage is the page that shows how much storage space the repositories use. Sizes are per
// replica.
type SpacePage struct {
	// When the sizes were calculated. Absent while the first calculation runs.
	//
	// It is the time of the oldest figure.
	Read time.Time `json:"read,omitzero"`
	// Total is the usage of the entire registry. Data that several repositories share is counted
	// once. Only administrators see this field.
	Total *SpaceTotal `json:"total,omitempty"`
	// Disk says what fills the disk. Only administrators see this field.
	Disk       *DiskUsage      `json:"disk,omitempty"`
	Quotas     []reports.Quota `json:"quotas,omitempty"` // the quotas of the repositories that the user may push to, fullest first
	MoreQuotas int             `json:"more_quotas,omitempty"`
	Refreshing bool            `json:"-"` // newer numbers are being calculated
	// Namespaces lists the size of each namespace, largest first. A namespace is the first
	// component of a repository name. Data that the repositories of a namespace share counts once.
	Namespaces   []SpaceLine `json:"namespaces"`
	Repositories []SpaceLine `json:"repositories"` // the largest repositories, largest first
	// The largest teams that the user may see, largest first.
	Teams []SpaceLine `json:"teams,omitempty"`
	// Only administrators get them.
	//
	// A budget can span any repositories, so others must not see it.
	Budgets      []gc.Budget  `json:"budgets,omitempty"`
	Expiring     []gc.Expired `json:"expiring,omitempty"` // the images that retention rules delete next
	MoreExpiring int          `json:"more_expiring,omitempty"`
	// The further images that retention will delete if nobody pushes or pulls, earliest first.
	Forecast gc.Outlook      `json:"forecast,omitzero"`
	Notices  display.Notices `json:"notices,omitempty"` // says what was cut or could not be read
}

// SpaceTotal describes the size of the whole registry. Only administrators get it.
type SpaceTotal struct {
	Bytes int64 `json:"bytes"`
	// The bytes that no image uses.
	Unused         int64     `json:"unused"`
	Untagged       int64     `json:"untagged,omitempty"` // the bytes that only untagged images use
	UntaggedImages int       `json:"untagged_images,omitempty"`
	FreeBy         time.Time `json:"free_by"` // when garbage collection will have freed the unused bytes
	// The bytes in the pull-through cache.
	Mirrored    int64 `json:"mirrored,omitempty"`
	MirrorSpace int64 `json:"mirror_space,omitempty"` // the limit of the cache in bytes
	// The approximate part of bytes that is only in the bucket.
	Evicted    int64 `json:"evicted,omitempty"`
	AuditTrail int64 `json:"audit_trail,omitempty"` // the bytes of the audit trail on the machine that answers
}

// OnDisk estimates how much of Bytes is on the disk, rather than only in the S3 bucket.
func (t SpaceTotal) OnDisk() int64 { return max(0, t.Bytes-t.Evicted) }

// SpaceLine describes the size of a repository or a namespace.
//
// It is a table row with the storage usage of a repository or a namespace.
type SpaceLine struct {
	Name           string `json:"name"`
	Repositories   int    `json:"repositories,omitempty"` // the number of repositories in a namespace
	Bytes          int64  `json:"bytes"`
	Untagged       int64  `json:"untagged,omitempty"` // the bytes that only untagged images use
	UntaggedImages int    `json:"untagged_images,omitempty"`
	// The bytes that it shares with no other entry that the user may pull, or -1 if that is
	// unknown.
	Unique int64 `json:"unique"`
	Hidden bool  `json:"-"` // the viewer may not pull this repository, and sees the row only as an administrator
	Share  int64 `json:"-"` // Bytes as a percentage of the largest row in the table
}

const (
	// shownSpace limits the rows in each table of sizes on the page, and shownExpiring limits the
	// rows of images that the retention rules will remove.
	shownSpace    = 100
	shownExpiring = 50
)

func (h *Handler) spacePage(r *route.Request) (*route.Page, error) {
	if r.WantsRefresh() {
		h.reports.Space.Refresh()
		h.reports.Quotas.Refresh()
		if !r.WantsJSON() { // Redirect, so that reloading the page does not start another refresh.
			return &route.Page{Redirect: "space"}, nil
		}
	}
	h.reports.Quotas.Renew()
	h.reports.Space.Renew()
	quotas := h.reports.Quotas.Get(r.Context(), maxWait(r, listWait))
	if quotas.Err != nil && quotas.At.IsZero() {
		return nil, quotas.Err
	}
	now := h.reports.Space.Get(r.Context(), maxWait(r, listWait))
	if now.Err != nil && now.At.IsZero() {
		return nil, now.Err
	}
	v := &SpacePage{Read: now.At, Namespaces: []SpaceLine{}, Repositories: []SpaceLine{}}
	if !quotas.At.IsZero() && quotas.At.Before(v.Read) {
		v.Read = quotas.At
	}
	if cmp.Or(now.Err, quotas.Err) != nil {
		v.Notices.Add("The figures could not be refreshed, so recent changes may be missing.")
	}
	v.Refreshing = now.Old || quotas.Old || quotas.At.IsZero()
	v.Quotas = reports.VisibleQuotas(quotas.Value, r.Viewer)
	if len(v.Quotas) > shownSpace {
		v.Quotas, v.MoreQuotas = v.Quotas[:shownSpace], len(v.Quotas)-shownSpace
	}
	if shares := now.Value.Shares; shares != nil {
		v.Namespaces, v.Repositories = spaceLines(shares, r.Viewer, &v.Notices)
		v.Teams = h.largestTeams(r, shares, &v.Notices)
		for i, q := range v.Quotas {
			v.Quotas[i].Untagged = withUntagged(shares, q.Repositories, r.Viewer)
		}
		if r.Viewer.Admin {
			v.Total = &SpaceTotal{Bytes: shares.Total.Bytes, Unused: shares.Total.Unused, FreeBy: now.Value.FreeBy}
			v.Total.Untagged = shares.Total.Untagged
			v.Total.UntaggedImages = shares.Total.UntaggedImages
			if shares.Total.Estimated {
				v.Notices.Add("The total is an estimate, because so many blobs belong to no image. The command du --json counts them all.")
			}
			if h.opt.Bucket != nil {
				v.Total.Evicted = h.opt.Bucket().EvictedBytes
			}
			if size := h.opt.Commands.TrailSize; size != nil {
				v.Total.AuditTrail = size(r.Context())
			}
			v.Disk = divideDisk(v.Total, shares.Trash, h.ownDisk(r.Context()))
			if h.opt.Cache != nil {
				s := h.opt.Cache()
				v.Total.Mirrored, v.Total.MirrorSpace = s.Bytes, s.Space
			}
		}
	}
	if r.Viewer.Admin {
		v.Budgets = now.Value.Budgets
		h.noteFullDisks(r.Context(), &v.Notices)
	}
	for _, e := range now.Value.Expiring {
		switch {
		case !r.Viewer.MayPull(e.Repository):
		case len(v.Expiring) < shownExpiring:
			v.Expiring = append(v.Expiring, e)
		default:
			v.MoreExpiring++
		}
	}
	for _, u := range now.Value.Upcoming {
		if r.Viewer.MayPull(u.Repository) {
			v.Forecast.Add(u, shownExpiring)
		}
	}
	if now.Value.SkipsDamage {
		v.Notices.Add("The forecast of the retention rules omits repositories with unreadable records, which the command repair finds.")
	}
	if now.Value.ExpiringCut {
		v.Notices.Add("The preview of the retention rules is incomplete, because they delete so many images. The command garbage-collect --dry-run lists all.")
	}
	return &route.Page{Title: "Space", Section: "space", Template: "space.html", View: v}, nil
}

// withUntagged returns those of the repositories that have untagged images and that the viewer may
// pull, with the most bytes first.
func withUntagged(shares *usage.Shares, repositories []string, viewer *access.Viewer) (list []usage.Space) {
	for _, name := range repositories {
		i, found := slices.BinarySearchFunc(shares.List, name, func(s usage.Space, name string) int { return strings.Compare(s.Repository, name) })
		if found && shares.List[i].Untagged > 0 && viewer.MayPull(name) {
			list = append(list, shares.List[i])
		}
	}
	slices.SortStableFunc(list, func(a, b usage.Space) int { return cmp.Compare(b.Untagged, a.Untagged) })
	return list
}

// spaceLines returns the sizes of the largest namespaces and repositories. It counts only the
// repositories that the viewer may pull, so that the sizes reveal nothing about other repositories.
// Administrators see all repositories, even those that nobody may pull any more.
func spaceLines(shares *usage.Shares, viewer *access.Viewer, notices *display.Notices) (namespaces, repositories []SpaceLine) {
	namespaces, repositories = []SpaceLine{}, []SpaceLine{}
	folderOf, repositoryOf := make([]int, len(shares.List)), make([]int, len(shares.List))
	for i, s := range shares.List {
		folderOf[i] = -1
		repositoryOf[i] = -1
		if !viewer.MayList(s.Repository) {
			continue
		}
		repositoryOf[i] = len(repositories)
		repositories = append(repositories, SpaceLine{
			Name: s.Repository, Bytes: s.Bytes, Unique: -1, Hidden: !viewer.MayPull(s.Repository),
			Untagged: s.Untagged, UntaggedImages: s.UntaggedImages,
		})
		folder, _, ok := strings.Cut(s.Repository, "/")
		if ok {
			folder += "/"
		}
		if n := len(namespaces); n == 0 || namespaces[n-1].Name != folder {
			namespaces = append(namespaces, SpaceLine{Name: folder})
		}
		folderOf[i] = len(namespaces) - 1
		namespaces[folderOf[i]].Repositories++
	}
	if !shares.Complete {
		notices.Add("The repositories share layers in too many combinations to calculate namespaces and unique sizes.")
		return []SpaceLine{}, largest(repositories, "repositories", notices)
	}
	for i, size := range shares.By(repositoryOf, len(repositories)) {
		repositories[i].Unique = size.Unique
	}
	for i, size := range shares.By(folderOf, len(namespaces)) {
		namespaces[i].Bytes, namespaces[i].Unique = size.Bytes, size.Unique
	}
	namespaces = slices.DeleteFunc(namespaces, func(l SpaceLine) bool { return !strings.HasSuffix(l.Name, "/") })
	return largest(namespaces, "namespaces", notices), largest(repositories, "repositories", notices)
}

// largest returns the largest rows, at most shownSpace of them, in descending order of size. It
// sets their field Share. If it omits rows, it adds a notice such as "Only 100 of the 250
// repositories are shown", where "repositories" is the given noun.
func largest(list []SpaceLine, noun string, notices *display.Notices) []SpaceLine {
	slices.SortFunc(list, func(a, b SpaceLine) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), strings.Compare(a.Name, b.Name))
	})
	list = display.FirstRows(list, shownSpace, noun, notices)
	for i := range list {
		list[i].Share = 100 * list[i].Bytes / max(list[0].Bytes, 1)
	}
	return list
}
