package web

import (
	"context"
	"embed"
	"html/template"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/signin"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/adminapi"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/download"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/listings"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Images is the part of images.Store that the pages use.
type Images interface {
	reports.Images
	inspect.Images
	TagList(ctx context.Context, repository string) ([]images.TagEntry, error)
	OnlyNames(ctx context.Context, repository string, tags []string) (images.OnlyNames, error)
	TagsOf(ctx context.Context, repository string, limit int, manifests ...digest.Digest) (map[digest.Digest]images.TagNames, error)
	Immutable(repository, tag string) bool
	LastPush(ctx context.Context, repository string, t *db.Tag) (time.Time, error)
	LastPull(ctx context.Context, repository string, d digest.Digest) (time.Time, error)
	PullTimes(ctx context.Context, repository string) (*images.PullTimes, error)
	TagLines(ctx context.Context, repository string, names []string) ([]images.TagLine, error)
	History(ctx context.Context, repository, tag string) ([]images.TagVersion, error)
	Listed(ctx context.Context) (func(repository string) bool, error)
	Sharing(ctx context.Context, repository string, d digest.Digest, limit, enough int, maySee func(repository string) bool) (images.Sharing, error)
	Undelete(ctx context.Context, request images.Undelete) (images.Undeleted, error)
	SharedSecret(ctx context.Context) ([]byte, error)
}

// Options configure a Handler. Images, Collector, Usage, Scans, ScanQueue, Search, Sessions, and
// Running are required.
type Options struct {
	Images    Images
	Collector reports.Collector
	Usage     reports.Usage
	Scans     *scans.Store
	ScanQueue *scanwait.Queue
	Search    *search.Index // closed by Handler.Close
	Sessions  Sessions
	Running   RunningOptions
	// WhyUnavailable returns why changes must be retried later, or "". By default, it returns "".
	WhyUnavailable func() string
	// PullCounts provides the charts of pulls. If it is nil, the pages have none.
	PullCounts *pullcounts.Counter
	// PublicPath returns the path before /ui/ in the browser's URL, such as "/registry", without a
	// trailing slash. If it is nil, there is no such path.
	PublicPath func(*http.Request) string
	// PublicURL returns the URL before /ui/, for links that leave the browser. It is required with
	// Tokens.
	PublicURL func(*http.Request) *url.URL
	// IsEncrypted reports whether the browser uses TLS. By default, it returns true.
	IsEncrypted func(*http.Request) bool
	// Host is the registry's host name in the shell commands that the pages show, such as
	// "registry.example.com". The default is the Host header of the request.
	Host    string
	Version string
	// Cluster returns the state of the storage. If it is nil, no page shows that state.
	Cluster func(ctx context.Context) Cluster
	// Status checks the registry for problems, and RecentStatus returns a recent result without
	// delay. If they are nil, the "Status" page is not served.
	Status, RecentStatus func(ctx context.Context) problem.Status
	// Bucket returns the status of the backup to the S3 bucket. The function is nil if no bucket is
	// configured.
	Bucket func() bucket.Status
	// Cache returns the usage of the pull-through cache. The function is nil if no such cache is
	// configured.
	Cache func() mirrorcache.Stats
	// CachePage describes the upstreams of the mirror section. It is zero if there are none.
	CachePage CacheOptions
	// Waiting lists a repository's new upstream images that the pull-through cache does not serve
	// yet, because the configured delay has not passed. If repository is "", it covers all
	// repositories. Waiting is nil if no delay is configured.
	Waiting func(ctx context.Context, repository string) ([]delay.Image, error)
	// Mirror blocks and releases the images of the pull-through cache. Its Store is required, and
	// the Handler sets By and Audit for each request.
	Mirror mirroradmin.Operator
	// Commands makes all changes to images. Its Store is required, and the Handler sets Visible,
	// By, Audit, and Freeing.
	Commands imageadmin.Operator
	// Copier copies images. It is required.
	Copier *copier.Copier
	// Downloader sends images as files. It is required.
	Downloader *download.Downloader
	// SetDismissed dismisses a problem or undoes that. It is required.
	SetDismissed func(ctx context.Context, id string, dismissed bool) (changed bool, err error)
	// Trust returns the keys and CAs that currently verify signatures. By default, there are none.
	Trust func() *signature.TrustStore
	// PullRules checks images against the pull rules. It may be nil if the registry has no pull
	// rules.
	PullRules *pullrules.Checker
	// Exceptions stores the approved exceptions to pull rules. It is required with PullRules.
	Exceptions *images.Store
	// ReadRunning returns the images that run in each environment. By default, there are none.
	ReadRunning func(context.Context) (*running.List, error)
	// Tokens is nil if the registry has no authentication.
	Tokens *tokens.Store
	// AuditSearch is required with Tokens.
	AuditSearch *auditsearch.Searcher
	// Users returns the names of the local users. By default, there are none.
	Users func() ([]string, error)
	// Accounts is required if the rules can turn accounts on.
	Accounts AccountOptions
	// Teams, TeamRetention, and TeamHooks are required if the rules can turn teams on.
	Teams         *teams.Store
	TeamRetention *teamretention.Store
	TeamHooks     *teamhooks.Store
	// Issuers are the names of the OIDC issuers, whose users can be members of teams.
	Issuers people.Issuers
	// Plan previews a policy. If it is nil, POST /ui/plan is not served.
	Plan func(context.Context, plan.Request) (*plan.Plan, error)
	// Audit writes a record to the audit log. It may be nil.
	Audit func(*http.Request, access.Record)
	// Machine names the machine that serves the pages.
	Machine string
	// FoundCritical is called when a scan has found critical vulnerabilities that the image's
	// previous scan did not have. It may be nil.
	FoundCritical func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding)
	// Logger receives error messages. If it is nil, they are discarded.
	Logger *slog.Logger
	// Now is the wall clock; default time.Now.
	Now func() time.Time
}

// Handler serves the pages below /ui/. It is safe for concurrent use.
type Handler struct {
	opt       Options
	router    *route.Router
	inspector *inspect.Inspector
	reports   *reports.Cache
	listings  *listings.Cache
	readers   readers
	copies    *semaphore.Weighted
	versions  memo.Cache[versionKey, string]
	// cleanupStep is the constant of that name, except in tests.
	cleanupStep int
	// seenScans is set once the registry is known to have stored a vulnerability scan. The menu
	// uses it to decide whether to link to the vulnerabilities, without reading the storage.
	seenScans atomic.Bool
	// seenEnvironments is like seenScans, for the link to the environments.
	seenEnvironments atomic.Bool
}

// New returns a Handler. The caller must call Close.
func New(opt Options) *Handler {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Audit == nil {
		opt.Audit = func(*http.Request, access.Record) {}
	}
	if opt.Trust == nil {
		opt.Trust = func() *signature.TrustStore { return nil }
	}
	if opt.ReadRunning == nil {
		opt.ReadRunning = func(context.Context) (*running.List, error) { return nil, nil }
	}
	if opt.Users == nil {
		opt.Users = func() ([]string, error) { return nil, nil }
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	if opt.WhyUnavailable == nil {
		opt.WhyUnavailable = func() string { return "" }
	}
	if opt.IsEncrypted == nil {
		opt.IsEncrypted = func(*http.Request) bool { return true }
	}
	if opt.PublicPath == nil {
		opt.PublicPath = func(*http.Request) string { return "" }
	}
	unblocked := withoutBlockedLayers{opt.Images, opt.Mirror.Store}
	opt.Images = unblocked
	opt.Commands.Freeing = new(ctxlock.New())
	h := &Handler{opt: opt, readers: newReaders(), copies: semaphore.NewWeighted(maxConcurrentCopies), cleanupStep: cleanupStep}
	h.versions.Capacity = maxVersions
	h.listings = listings.New(rootfs.DefaultLimits())
	h.router = route.New(route.Options{
		Viewer: opt.Sessions.Viewer, Base: h.Base, Render: h.render, BodyRules: bodyRules, Audit: opt.Audit, Logger: opt.Logger,
		WhyUnavailable: opt.WhyUnavailable,
	})
	h.inspector = inspect.New(inspect.Options{
		Images: opt.Images, Scans: opt.Scans, Trust: opt.Trust, Now: opt.Now, Logger: opt.Logger,
		IsCached: func(repository string) bool { return isCached(opt.Mirror.Cache, repository) }, CheckLayer: unblocked.check,
	})
	h.reports = reports.New(reports.Options{
		Images: opt.Images, Usage: opt.Usage, Collector: opt.Collector, Forecast: opt.PullRules.Forecast, Now: opt.Now,
	})
	commands := &adminapi.Commands{Operator: h.operator, Reports: h.reports, SetDismissed: opt.SetDismissed, Plan: opt.Plan}
	commands.Register(h.router)
	scanner := &adminapi.Scanner{Scans: opt.Scans, Queue: opt.ScanQueue, Search: opt.Search, Stored: func() { h.seenScans.Store(true) }, FoundCritical: opt.FoundCritical}
	scanner.Register(h.router)

	h.router.Page("GET /ui/{$}", h.repositories)
	h.router.Page("GET /ui/repository/{name...}", route.Limited(h.readers.imagePages, h.repository))
	h.router.Page("GET /ui/image/{reference...}", route.Limited(h.readers.imagePages, h.image))
	h.router.Page("GET /ui/packages/{reference...}", route.Limited(h.readers.sbomPages, h.packages))
	h.router.Page("GET /ui/compare", route.Limited(h.readers.sbomPages, h.compare))
	h.router.Page("GET /ui/compare/files", route.Limited(h.readers.filePages, h.compareFiles))
	h.router.Page("GET /ui/files/{reference...}", route.Limited(h.readers.filePages, h.files))
	h.router.Page("GET /ui/derived/{reference...}", route.Limited(h.readers.searches, h.derived))
	h.router.Page("GET /ui/file/{reference...}", h.file)
	h.router.Page("GET /ui/download/{reference...}", route.Limited(h.readers.imagePages, h.downloadImage))
	h.router.Page("GET /ui/search", route.Limited(h.readers.searches, h.search))
	h.router.Page("GET /ui/vulnerabilities", route.Limited(h.readers.searches, h.vulnerabilities))
	h.router.Page("GET /ui/findings/{reference...}", route.Limited(h.readers.sbomPages, h.findings))
	h.addRunningRoutes()
	h.addUntaggedRoutes()
	h.addCopyRoutes()
	h.router.Page("GET /ui/deleted", h.deletedImages)
	h.router.Page("GET /ui/refusals", h.refusals)
	h.addExceptionRoutes()
	h.router.Page(ops.Waiting.Pattern(), h.waiting)
	h.addMirrorRoutes()
	h.addBlockRoutes()
	h.router.Page("GET /ui/cache", h.cache)
	h.router.Page("GET /ui/space", h.spacePage)
	h.router.Page("GET /ui/free", h.confirmFree)
	h.router.Action("/ui/free", route.ParametersOf[FreeSpaceRequest](), h.free)
	h.router.Page("GET /ui/cluster", h.cluster)
	h.router.Page(ops.Status.Pattern(), h.status)
	h.router.Page("GET /ui/delete", h.confirmDelete)
	h.router.Action("/ui/delete", route.ParametersOf[DeleteRequest](), h.deleteImages)
	h.router.Page("GET /ui/undelete", h.confirmMove)
	h.router.Action("/ui/undelete", route.ParametersOf[UndeleteRequest](), h.undelete)
	h.router.Page("GET /ui/access", h.access)
	route.Handle(h.router, ops.CreateToken, h.createToken)
	route.Handle(h.router, ops.RotateToken, h.rotateToken)
	route.Handle(h.router, ops.RevokeToken, h.revokeToken)
	h.addAuditRoutes()
	h.addAccountRoutes()
	h.addTeamRoutes()
	h.router.Page("GET /ui/people", h.people)
	h.router.Page(ops.CheckAccess.Pattern(), h.checkAccessPage)
	h.router.Page("GET /ui/login", h.loginPage)
	h.router.Action("/ui/login", route.ParametersOf[SignInRequest](), h.login)
	h.router.Action("/ui/logout", route.Parameters{}, h.logout)
	h.router.Static("GET /ui/assets/{file}", h.asset)
	h.router.Static("GET /ui/openapi.yaml", serveOpenAPI)
	return h
}

// Close stops the background refreshes.
func (h *Handler) Close() {
	h.listings.Close()
	h.reports.Close()
	h.opt.Search.Close()
}

// Changed invalidates the cached summary of a repository, which the list of repositories shows.
// Call it after a push or a pull.
func (h *Handler) Changed(repository string) { h.reports.Catalog.Changed(repository) }

// DeletionsChanged invalidates the cached reports after a deletion through another handler.
func (h *Handler) DeletionsChanged(repository string) { h.reports.DeletionsChanged(repository) }

// ServeHTTP serves the paths below /ui/. The caller strips any path prefix.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
	// Some mail programs escape the # in the link of an invitation.
	if code, ok := strings.CutPrefix(r.URL.Path, "/ui/invitation#"); ok {
		http.Redirect(w, r, h.Base(r)+"invitation#"+accounts.FindCode(code), http.StatusSeeOther)
		return
	}
	h.router.ServeHTTP(w, r)
}

// frame is the data that is passed to a template. It holds the page itself, and the values for the
// header and the footer that all pages share.
type frame struct {
	*route.Page
	View        any
	Base        string // the path of /ui/ in the browser's URL, such as "/registry/ui/"
	Host        string
	Version     string
	Viewer      *access.Viewer
	Path        string          // this page's path, to return to after signing in
	Sender      string          // the page, relative to /ui/, whose form the viewer has submitted, or ""
	SignIn      bool            // offer to sign in, because the viewer is anonymous and the registry has authentication
	DockerLogin string          // the page on which a user of single sign-on gets a personal token; "" for other viewers
	Condition   string          // the storage's condition, such as "degraded"; empty if Status is set
	Status      *problem.Status // the registry's current problems; nil unless the viewer is an administrator
	Note        note            // the flash message that confirms the viewer's last action
	Menu        []menuEntry
	Blocks      []*BlockNotice // the blocks of the images that the page shows
	Mirror      mirror.Cache   // nil if the registry is not a mirror
	OnlyCache   bool           // the registry accepts no pushes, because of mirror.only
	Assets      string         // the hash that versions the URLs of static files, such as the style sheet
	formPage    string
}

// With returns a copy of the frame for a template that shows another view.
func (f *frame) With(view any) *frame {
	inner := *f
	inner.View = view
	return &inner
}

func (h *Handler) render(w io.Writer, r *route.Request, p *route.Page) error {
	return templates().ExecuteTemplate(w, p.Template, h.frame(r, p))
}

func (h *Handler) frame(r *route.Request, p *route.Page) *frame {
	f := &frame{
		Page: p, View: p.View, Base: h.Base(r.Request), Host: h.host(r.Request), Version: h.opt.Version,
		Viewer: r.Viewer, Path: h.returnPath(r), Sender: r.Origin.Page, SignIn: h.canSignIn(r), Assets: assetsVersion(),
		Menu: h.menu(r.Viewer, p.Section), Mirror: h.opt.Mirror.Cache, OnlyCache: h.opt.CachePage.Only, formPage: formPage(r, p),
	}
	if r.Viewer.BySignIn {
		f.DockerLogin = h.opt.PublicPath(r.Request) + signin.Path
	}
	f.Blocks = h.blockNotices(r)
	f.Note = h.note(r.Context(), r.URL.Query())
	switch {
	case r.Viewer.Admin && h.opt.RecentStatus != nil:
		f.Status = new(h.opt.RecentStatus(r.Context()))
	case h.opt.Cluster != nil:
		f.Condition = h.opt.Cluster(r.Context()).Status
	}
	return f
}

// Base returns the path of /ui/ in the browser's URL.
func (h *Handler) Base(r *http.Request) string { return h.opt.PublicPath(r) + "/ui/" }

// plainHost matches a host name or IP address with an optional port.
var plainHost = regexp.MustCompile(`^([A-Za-z0-9_][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])(:[0-9]+)?$`)

// host returns the registry's host name for the shell commands that the pages show. Users paste
// these commands into a shell, so if the Host header is not a plain host name with an optional
// port, host returns a placeholder instead.
func (h *Handler) host(r *http.Request) string {
	host := h.opt.Host
	if host == "" {
		if !plainHost.MatchString(r.Host) {
			return "HOST"
		}
		host = r.Host
	}
	if h.opt.IsEncrypted(r) {
		return imagehost.Of("https", host)
	}
	return imagehost.Of("http", host)
}

//go:embed templates assets openapi.yaml
var files embed.FS

// templates returns the HTML templates. They are parsed on first use, because most commands of the
// program serve no pages.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/*.html"))
})

// assetsVersion is a hash in the URLs of the assets, so that browsers can cache them forever.
var assetsVersion = sync.OnceValue(func() string {
	all := digest.SHA256.Digester()
	entries, err := files.ReadDir("assets")
	if err != nil {
		panic(err) // the files are part of the program
	}
	for _, e := range entries {
		content, err := files.ReadFile(path.Join("assets", e.Name()))
		if err != nil {
			panic(err)
		}
		_, _ = all.Hash().Write(content)
	}
	return all.Digest().Encoded()[:12]
})

// serveOpenAPI sends the description of the JSON API. It is public, like the assets.
func serveOpenAPI(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	http.ServeFileFS(w, r, files, "openapi.yaml")
}

func (h *Handler) asset(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("v") == assetsVersion() {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	http.ServeFileFS(w, r, files, path.Join("assets", r.PathValue("file")))
}
