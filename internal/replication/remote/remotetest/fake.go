package remotetest

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// User may pull the repositories below Project. Admin may also list the catalog of every product.
// Both have the same Password.
const (
	User     = "robot$shop+move"
	Admin    = "admin"
	Password = "s3cr3t"
	Project  = "shop"
)

// storageHost is the address to which a Fake redirects.
const storageHost = "127.0.0.2:1"

// Fake is a read-only registry that serves the images of a store, and imitates the behavior of a
// Product.
type Fake struct {
	Product
	Store *images.Store
	// Content serves the manifests, blobs, and referrers of Store, without authentication.
	Content http.Handler
	Public  bool          // everybody may pull every repository
	Latency time.Duration // the delay of each response
	// Private holds the names of the repositories that nobody may pull, despite Public.
	Private sync.Map
	// Vulnerable holds the digests of the manifests that Harbor's policy refuses.
	Vulnerable sync.Map
	// RedirectLifetime is how long the target of a redirect to a blob is valid; 0 means forever.
	RedirectLifetime time.Duration
	// Passwords counts the requests with a password, each of which Harbor hashes.
	Passwords atomic.Int64

	mu        sync.Mutex
	used      int // the requests that count towards the limit in the current window
	windowEnd time.Time
}

var route = regexp.MustCompile(`^/v2/(.+)/(tags|manifests|blobs|referrers)/([^/]+)$`)

func (f *Fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	parts := route.FindStringSubmatch(r.URL.Path)
	if sleep.For(r.Context(), f.Latency+f.hashPassword(r)) != nil {
		return
	}
	switch {
	case r.Host == storageHost && r.Header.Get("Authorization") != "":
		http.Error(w, "only one kind of authentication is allowed", http.StatusBadRequest)
	case r.Host == storageHost && hasExpired(r):
		http.Error(w, "the request has expired", http.StatusForbidden)
	case r.Host == storageHost && parts != nil:
		f.serveContent(w, r, parts[1], parts[2], parts[3])
	case !f.Limit.PullsOnly && !f.admit(w, r):
	case r.URL.Path == "/token":
		f.issueToken(w, r)
	case r.URL.Path == "/v2/" && f.Harbor && !hasPassword(r) && tokenOf(r).User == "":
		f.challenge(w, r, "")
	case r.URL.Path == "/v2/" && f.isAuthorized(r, ""):
		send(w, struct{}{})
	case f.Harbor && strings.HasPrefix(r.URL.Path, "/api/v2.0/"):
		f.harborAPI(w, r)
	case r.URL.Path == "/v2/_catalog":
		f.catalog(w, r)
	case r.URL.Path == "/v2/":
		f.challenge(w, r, "")
	case f.Harbor && f.isUnknownToHarbor(r, parts):
		w.Header().Set("WWW-Authenticate", "")
		refuse(w, http.StatusUnauthorized, "UNAUTHORIZED")
	case parts == nil, f.NoReferrers && parts[2] == "referrers":
		http.NotFound(w, r)
	case f.Harbor && !strings.Contains(parts[1], "/"):
		refuseWith(w, http.StatusBadRequest, "BAD_REQUEST", "bad request: invalid repository name: "+parts[1])
	case f.RefusesTokens && f.isPrivate(parts[1]) && tokenOf(r).User != "":
		refuse(w, http.StatusForbidden, "DENIED")
	case !f.mayPull(r, parts[1]):
		f.challenge(w, r, pullScope(parts[1]))
	case f.Limit.PullsOnly && parts[2] == "manifests" && !f.admit(w, r):
	case slices.Contains(f.Redirects, parts[2]):
		f.redirect(w, r, parts[2])
	default:
		f.serveContent(w, r, parts[1], parts[2], parts[3])
	}
}

func (f *Fake) redirect(w http.ResponseWriter, r *http.Request, kind string) {
	target := *r.URL
	if kind == "blobs" && f.RedirectLifetime > 0 {
		target.RawQuery = fmt.Sprint("expires=", time.Now().Add(f.RedirectLifetime).UnixMilli())
	}
	w.Header().Set("Location", "http://"+storageHost+target.RequestURI())
	w.WriteHeader(http.StatusTemporaryRedirect)
}

func hasExpired(r *http.Request) bool {
	expires, err := strconv.ParseInt(r.FormValue("expires"), 10, 64)
	return err == nil && time.Now().UnixMilli() > expires
}

func (f *Fake) serveContent(w http.ResponseWriter, r *http.Request, repository, kind, reference string) {
	switch {
	case kind == "tags":
		f.tags(w, r, repository)
	case kind == "referrers" && f.Harbor:
		f.harborReferrers(w, r, repository, digest.Digest(reference))
	case kind == "manifests" && f.Harbor && f.isVulnerable(r.Context(), repository, reference):
		refuse(w, http.StatusPreconditionFailed, "PROJECTPOLICYVIOLATION")
	case kind == "manifests" && f.MissingTag != "" && f.lacks(r.Context(), repository, reference):
		refuse(w, http.StatusNotFound, f.MissingTag)
	default:
		f.Content.ServeHTTP(w, r)
	}
}

// isVulnerable reports whether Harbor's policy refuses a manifest. It never refuses an index for
// its platforms.
func (f *Fake) isVulnerable(ctx context.Context, repository, reference string) bool {
	d := digest.Digest(reference)
	if tag, err := f.Store.Tag(ctx, repository, reference); err == nil {
		d = tag.Digest
	}
	_, isRefused := f.Vulnerable.Load(d)
	return isRefused
}

// admit applies the rate limit, and reports whether the request may proceed. If not, admit has
// already sent the error response.
func (f *Fake) admit(w http.ResponseWriter, r *http.Request) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	limit := f.Limit
	if limit.Requests == 0 {
		return true
	}
	if !time.Now().Before(f.windowEnd) {
		f.used, f.windowEnd = 0, time.Now().Add(limit.Window)
	}
	counts := !limit.PullsOnly || r.Method == http.MethodGet
	if counts {
		f.used++
	}
	if limit.Headers {
		w.Header().Set("RateLimit-Limit", fmt.Sprintf("%d;w=%.0f", limit.Requests, limit.Window.Seconds()))
		w.Header().Set("RateLimit-Remaining", fmt.Sprintf("%d;w=%.0f", max(0, limit.Requests-f.used), limit.Window.Seconds()))
	}
	if !counts || f.used <= limit.Requests {
		return true
	}
	if limit.RetryAfter {
		w.Header().Set("Retry-After", fmt.Sprint(math.Ceil(time.Until(f.windowEnd).Seconds())))
	}
	refuse(w, http.StatusTooManyRequests, "TOOMANYREQUESTS")
	return false
}

// lacks reports whether a request for a manifest must fail with the product's own error code,
// f.MissingTag. A product that has such a code uses it for a missing tag. Only Harbor also uses it
// for a missing digest.
func (f *Fake) lacks(ctx context.Context, repository, reference string) bool {
	if images.CheckTag(reference) == nil {
		_, err := f.Store.Tag(ctx, repository, reference)
		return err != nil
	}
	_, err := f.Store.Manifest(ctx, repository, digest.Digest(reference))
	return err != nil && f.Harbor
}

// below returns the repositories whose names begin with parent and a slash.
func (f *Fake) below(ctx context.Context, parent string) []string {
	names, _, _ := f.Store.Repositories(ctx, "", math.MaxInt) // An error shows up in the test as missing repositories.
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, parent+"/") })
}

func (f *Fake) catalog(w http.ResponseWriter, r *http.Request) {
	const scope = "registry:catalog:*"
	status := f.CatalogStatus
	user := tokenOf(r).User
	if f.Harbor { // It accepts no token here.
		user, _, _ = r.BasicAuth()
	}
	if user == Admin {
		status = 0
	}
	switch {
	case !f.isAuthorized(r, scope), status == http.StatusUnauthorized:
		f.challenge(w, r, scope)
	case status != 0:
		refuse(w, status, "DENIED")
	default:
		send(w, map[string]any{"repositories": f.page(w, r, f.below(r.Context(), Project))})
	}
}

func (f *Fake) tags(w http.ResponseWriter, r *http.Request, repository string) {
	if _, isAllowed := f.pageSize(r); !isAllowed {
		refuse(w, http.StatusMethodNotAllowed, "UNSUPPORTED")
		return
	}
	inventory, err := f.Store.Inventory(r.Context(), repository)
	nested := f.below(r.Context(), repository)
	if err != nil && (!f.Nested || len(nested) == 0) {
		refuse(w, http.StatusNotFound, map[bool]string{false: "NAME_UNKNOWN", true: "NOT_FOUND"}[f.Harbor])
		return
	}
	var names []string
	manifests := make(map[digest.Digest]any)
	for _, t := range inventory.Tags {
		names, manifests[t.Digest] = append(names, t.Name), map[string]string{"timeUploadedMs": fmt.Sprint(t.Changed.UnixMilli())}
	}
	tags := []any{}
	if f.NullTag {
		tags = append(tags, nil)
	}
	for _, name := range f.page(w, r, names) {
		tags = append(tags, name)
	}
	for d := range manifests {
		if f.DigestTags {
			tags = append(tags, d)
		}
	}
	list := map[string]any{"name": repository, "tags": tags}
	if f.Nested {
		children := []string{}
		for _, name := range nested {
			child, _, _ := strings.Cut(strings.TrimPrefix(name, repository+"/"), "/")
			children = append(children, child)
		}
		list["child"], list["manifest"] = slices.Compact(children), manifests
	}
	send(w, list)
}

// pageSize returns the length of the page that a request gets, or 0 if it is unlimited.
func (f *Fake) pageSize(r *http.Request) (size int, isAllowed bool) {
	requested, _ := strconv.Atoi(r.FormValue("n"))
	if limit := cmp.Or(f.MaxPageSize, f.PageSize); limit > 0 && requested > limit {
		return limit, !f.RefusesLargePages
	}
	return cmp.Or(requested, f.PageSize), true
}

// page returns the requested page of a list, and sets the link to the next page.
func (f *Fake) page(w http.ResponseWriter, r *http.Request, names []string) []string {
	slices.Sort(names)
	last, prefix := r.FormValue("last"), ""
	if f.CursorName != "" {
		decoded, _ := base64.StdEncoding.DecodeString(r.FormValue(f.CursorName))
		last, prefix = string(decoded), "http://"+r.Host
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name <= last })
	size, _ := f.pageSize(r)
	if size == 0 || len(names) <= size {
		return names
	}
	query := url.Values{"last": {names[size-1]}, "n": {strconv.Itoa(size)}}
	if f.CursorName != "" {
		query = url.Values{f.CursorName: {base64.StdEncoding.EncodeToString([]byte(names[size-1]))}}
	}
	w.Header().Set("Link", fmt.Sprintf(`<%s%s?%s>; rel="next"`, prefix, r.URL.Path, query.Encode()))
	return names[:size]
}

func send(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // The client notices an incomplete response.
}

func refuse(w http.ResponseWriter, status int, code string) {
	refuseWith(w, status, code, http.StatusText(status))
}

func refuseWith(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"errors":[{"code":%q,"message":%q}]}`, code, message)
}
