package web

import (
	"cmp"
	"context"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// pageSize is the default number of repositories or tags on a page. In the list of repositories,
// the viewer can choose a page size of largePage instead.
const (
	pageSize  = 50
	largePage = 500
)

// Repositories describes a page of the repositories that the user may pull.
type Repositories struct {
	Search    string `json:"search,omitempty"`
	Namespace string `json:"namespace,omitempty"` // the name prefix that the list is limited to, such as "team/"; "" for all
	Order
	Total int `json:"total"` // the number of matching repositories on all pages
	// The name prefixes one level below the namespace, like the subdirectories of a directory.
	Namespaces   []Namespace  `json:"namespaces,omitempty"`
	Repositories []Repository `json:"repositories"`
	// Letters is an alphabetical index, with a link to the first repository name for each initial
	// letter. It is empty if the list fits on one page.
	Letters []Letter `json:"-"`
	Rows    int      `json:"-"` // rows per page
	Paging
	// Some repositories have not been read yet, so sizes are missing and the order can be wrong.
	Incomplete bool            `json:"incomplete,omitempty"`
	Notices    display.Notices `json:"notices,omitempty"`
	// Teams are the viewer's own teams, for links to their pages.
	Teams []policy.Membership `json:"-"`
	// Within is the namespace of the team whose page shows the list, or "".
	Within string `json:"-"`
}

// Shorten returns a repository's name without the prefix that all rows of a team share.
func (v *Repositories) Shorten(name string) string { return strings.TrimPrefix(name, v.Within+"/") }

// HasScans reports whether any repository on the page has a scan status.
func (v *Repositories) HasScans() bool {
	return slices.ContainsFunc(v.Repositories, func(r Repository) bool { return r.Assessment != nil && r.Assessment.Scan != nil })
}

// HasRunning reports whether any repository on the page has an image that runs in an environment.
func (v *Repositories) HasRunning() bool {
	return slices.ContainsFunc(v.Repositories, func(r Repository) bool { return len(r.Environments) > 0 })
}

// Paging says which part of a list a page shows.
type Paging struct {
	Page     int    `json:"page"` // the first page is 1
	Pages    int    `json:"pages"`
	Previous string `json:"previous,omitempty"` // the query string of the previous page
	Next     string `json:"next,omitempty"`     // the query string of the next page
	Last     string `json:"-"`
}

// Letter is a link to the first repository whose name starts with a certain letter.
type Letter struct {
	Letter string
	Query  string
}

// Namespace describes a common prefix of repository names.
type Namespace struct {
	Name         string `json:"name"`
	Repositories int    `json:"repositories"`
}

// Repository describes a repository in a list.
type Repository struct {
	Name string `json:"name"`
	Tags int    `json:"tags"` // the number of tags
	// The tag that was set last.
	//
	// The HTML page skips build caches, and prefers a version.
	Newest string `json:"newest,omitempty"`
	// Null if it has not been calculated yet.
	Bytes *int64 `json:"bytes" jsonschema:"nullable"` // the repository's size; nil if it has not been computed yet
	// The size is a lower bound.
	Partial bool          `json:"partial,omitempty"`
	Pushed  time.Time     `json:"pushed"`
	Pulled  *time.Time    `json:"pulled,omitempty"` // the day of the last pull
	Share   int64         `json:"-"`                // Bytes as a percentage of the largest repository on the page
	Public  bool          `json:"public,omitempty"` // clients can pull without a login
	About   inspect.About `json:"-"`
	// That of the newest tag.
	Assessment   *Assessment     `json:"assessment,omitempty"`
	Environments []string        `json:"environments,omitempty"` // the environments in which any image of the repository runs
	Running      *RunningSummary `json:"running,omitempty"`      // the worst results among the images that run in these environments
}

// RunningScan returns the scan status of the running images, or nil if it would only repeat that of
// the newest tag.
func (r Repository) RunningScan() *inspect.ScanStatus {
	running := r.Running.Scan
	if running == nil || r.Assessment == nil || r.Assessment.Scan == nil {
		return running
	}
	if newest := r.Assessment.Scan; newest.State == running.State && newest.Findings == running.Findings {
		return nil
	}
	return running
}

func (h *Handler) repositories(r *route.Request) (*route.Page, error) {
	v := &Repositories{Search: strings.ToLower(repositoryOf(h.pasted(r, r.Query("q")))), Namespace: r.Query("in")}
	words := strings.Fields(v.Search)
	v.Rows = r.Rows(pageSize, largePage)
	names, err := h.reports.Catalog.All(r.Context()) // list the current names, not cached ones
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		lacksWord := slices.ContainsFunc(words, func(word string) bool { return !containsPattern(name, word) })
		return !strings.HasPrefix(name, v.Namespace) || lacksWord || !r.Viewer.MayPull(name)
	})
	v.Namespaces = namespaces(names, v.Namespace)
	if len(names) > v.Rows {
		v.Letters = letters(r.URL.Query(), names, len(v.Namespace), v.Rows)
	}
	if !r.WantsJSON() {
		v.Teams = h.ownTeams(r.Viewer)
	}
	if err := h.listRepositories(r, v, names); err != nil {
		return nil, err
	}
	return &route.Page{Title: "Repositories", Section: "repositories", Template: "repositories.html", View: v}, nil
}

// listRepositories sorts names as the request says, and fills v with the requested page of v.Rows
// repositories.
func (h *Handler) listRepositories(r *route.Request, v *Repositories, names []string) error {
	v.Order = requestedOrder(r, "pushed", "name", "size", "tags", "pulled")
	v.Incomplete = h.reports.Catalog.Names.Get(r.Context(), 50*time.Millisecond).At.IsZero()
	v.Total = len(names)
	v.Repositories = []Repository{}
	if err := h.reports.Catalog.Update(r.Context(), names); err != nil {
		return err
	}
	h.sort(names, v.Sort)
	if v.Reverse {
		slices.Reverse(names)
	}

	from := r.PageIndex() * v.Rows
	shown := names[min(from, len(names)):min(from+v.Rows, len(names))]
	lines, err := h.reports.Catalog.Current(r.Context(), shown)
	if err != nil {
		return err
	}
	largest := int64(1)
	for i, name := range shown {
		l := lines[i]
		one := Repository{Name: name, Tags: l.Tags, Newest: l.Newest, Pushed: l.Pushed, Public: h.isPublic(r.Viewer, name)}
		if l.Bytes >= 0 {
			one.Bytes, one.Partial = &l.Bytes, l.Partial
			largest = max(largest, l.Bytes)
		}
		if !l.Pulled.IsZero() {
			one.Pulled = &l.Pulled
		}
		v.Repositories = append(v.Repositories, one)
	}
	for i := range v.Repositories {
		if b := v.Repositories[i].Bytes; b != nil {
			v.Repositories[i].Share = 100 * *b / largest
		}
	}
	if !r.WantsJSON() {
		h.describeRepositories(r, v.Repositories)
	}
	v.Paging = pages(r.URL.Query(), from, len(names), v.Rows)
	return h.assessRepositories(r.Context(), r.Viewer, v)
}

// assessRepositories fills in, for each repository on the page, the assessment of its newest image,
// and the environments and the summary of its running images.
func (h *Handler) assessRepositories(ctx context.Context, viewer *access.Viewer, v *Repositories) error {
	a, err := h.newAssessor(ctx, viewer)
	if err != nil {
		return err
	}
	newest := make([]imageRef, len(v.Repositories))
	for i, row := range v.Repositories {
		newest[i] = imageRef{repository: row.Name, tag: row.Newest}
	}
	for i, assessment := range a.assessAll(ctx, newest, &v.Notices) {
		row := &v.Repositories[i]
		row.Assessment = assessment
		row.Environments = a.running.WhereAny(row.Name)
		row.Running = a.summarizeRunning(ctx, row.Name, &v.Notices)
	}
	return nil
}

// sort sorts repository names in the given order, using the rows that the catalog has cached.
func (h *Handler) sort(names []string, order string) {
	if order == "name" {
		return
	}
	// Copy each repository's sort key out of the catalog first. The sort then does not need the
	// catalog's lock, which every push needs too.
	type row struct {
		name string
		key  int64
	}
	rows := make([]row, len(names))
	for i, name := range names {
		l, known := h.reports.Catalog.Line(name)
		switch {
		case !known: // Repositories that are not cached yet come first.
			rows[i] = row{name, math.MaxInt64}
		case order == "size":
			rows[i] = row{name, l.Bytes}
		case order == "tags":
			rows[i] = row{name, int64(l.Tags)}
		case order == "pulled":
			rows[i] = row{name, l.Pulled.Unix()}
		default:
			rows[i] = row{name, l.Pushed.UnixNano()}
		}
	}
	slices.SortFunc(rows, func(a, b row) int {
		if a.key == b.key {
			return strings.Compare(a.name, b.name)
		}
		return cmp.Compare(b.key, a.key)
	})
	for i := range rows {
		names[i] = rows[i].name
	}
}

// letters returns an alphabetical index for the sorted names: for each initial letter, a link to
// the first name with that letter. All names share a prefix of prefixLength bytes, so the initial
// letter is the character after that prefix. rows is the number of names per page.
func letters(query url.Values, names []string, prefixLength, rows int) (list []Letter) {
	for i, name := range names {
		if len(name) == prefixLength {
			continue
		}
		letter := name[prefixLength : prefixLength+1]
		if len(list) > 0 && list[len(list)-1].Letter == letter {
			continue
		}
		query.Set("sort", "name")
		query.Del("reverse")
		list = append(list, Letter{letter, pageQuery(query, i/rows+1) + "#r-" + name})
	}
	return list
}

// namespaces returns the namespaces one level below a prefix, each with its number of repositories.
// For example, with the prefix "team/", the name "team/web/app" counts toward "team/web/". A
// namespace that contains all of the names is omitted, because it would not narrow the list.
func namespaces(names []string, within string) (list []Namespace) {
	counts := make(map[string]int)
	for _, name := range names {
		if folder, _, ok := strings.Cut(name[len(within):], "/"); ok {
			counts[within+folder+"/"]++
		}
	}
	for name, n := range counts {
		if n < len(names) {
			list = append(list, Namespace{name, n})
		}
	}
	slices.SortFunc(list, func(a, b Namespace) int {
		return cmp.Or(cmp.Compare(b.Repositories, a.Repositories), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// pageQuery returns the address of another page of a list, relative to the current page.
func pageQuery(query url.Values, n int) string {
	q := url.Values{}
	for _, key := range []string{"q", "in", "sort", "reverse", "n", "severity", "platform", "path", "from", "to", "repository"} {
		if v := query.Get(key); v != "" {
			q.Set(key, v)
		}
	}
	if n > 1 {
		q.Set("page", strconv.Itoa(n))
	}
	return "?" + q.Encode()
}

// pages returns the page numbers and navigation links for the page that starts at firstRow. The
// list has "total" rows, and each page shows "size" of them.
func pages(query url.Values, firstRow, total, size int) Paging {
	p := Paging{Page: firstRow/size + 1, Pages: max((total+size-1)/size, 1)}
	if p.Page > 1 {
		p.Previous = pageQuery(query, min(p.Page-1, p.Pages))
	}
	if p.Page < p.Pages {
		p.Next, p.Last = pageQuery(query, p.Page+1), pageQuery(query, p.Pages)
	}
	return p
}

// isPublic reports whether clients can pull from a repository without a login.
func (h *Handler) isPublic(viewer *access.Viewer, repository string) bool {
	_, allowed := h.accessRules().Allows(policy.User{}, repository, policy.Pull)
	return allowed || !viewer.Users
}

// describeRepositories sets About in each row whose newest image can be read. The repository's own
// page reports an error.
func (h *Handler) describeRepositories(r *route.Request, rows []Repository) {
	var g errgroup.Group
	g.SetLimit(reports.ReadsAtOnce)
	for i := range rows {
		g.Go(func() error { return h.describeRepository(r.Context(), &rows[i]) })
	}
	_ = g.Wait()
}

// describeRepository sets row.About, and replaces row.Newest with a version of the same image.
func (h *Handler) describeRepository(ctx context.Context, row *Repository) error {
	if err := h.findNewestImage(ctx, row); err != nil {
		return err
	}
	version, err := h.versionOf(ctx, row, row.About.Digest)
	row.Newest = cmp.Or(version, row.Newest)
	return err
}

// maxAuxiliaryTags limits how many tags are read to find one that is not a cache or metadata.
const maxAuxiliaryTags = 20

// findNewestImage sets row.About. A build often writes its cache after its image, so if
// row.Newest is auxiliary, the newest other tag replaces it.
func (h *Handler) findNewestImage(ctx context.Context, row *Repository) (err error) {
	row.About, err = h.aboutTag(ctx, row.Name, row.Newest)
	if err != nil {
		return err
	}
	if row.About.Role != label.Auxiliary {
		return nil
	}
	tags, err := h.opt.Images.TagList(ctx, row.Name)
	if err != nil {
		return err
	}
	if tags, err = h.shownTags(ctx, row.Name, tags); err != nil {
		return err
	}
	first(tags, maxAuxiliaryTags, func(a, b images.TagEntry) int { return b.Set.Compare(a.Set) })
	for _, tag := range tags[:min(len(tags), maxAuxiliaryTags)] {
		about, err := h.aboutTag(ctx, row.Name, tag.Name)
		if err != nil {
			return err
		}
		if about.Role != label.Auxiliary {
			row.Newest = tag.Name
			row.About = about
			break
		}
	}
	return nil
}

func (h *Handler) aboutTag(ctx context.Context, repository, name string) (inspect.About, error) {
	tag, err := h.opt.Images.Tag(ctx, repository, name)
	if err != nil {
		return inspect.About{}, err
	}
	return h.inspector.ReadAbout(ctx, repository, tag.Digest)
}
