package api

import (
	"cmp"
	"context"
	_ "crypto/sha512" // registers the digest algorithms other than sha256
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxURL limits the length of the request line. It leaves room for more than a hundred tags in the
// query.
const maxURL = 32 << 10

// Handler serves a registry. It is safe for concurrent use.
type Handler struct {
	store          ImageStore
	opt            Options
	open           func(*images.Blob, context.Context, images.RangeRequest) images.BlobReader
	secret         atomic.Pointer[[]byte] // caches the key for signing upload URLs, from store.SharedSecret
	large          *semaphore.Weighted    // the memory budget for large manifests, in bytes
	largeLimit     int64                  // the capacity of the semaphore large, in bytes
	reserveTimeout time.Duration          // how long a request waits to acquire the semaphore large
	openPause      time.Duration          // the pause after each of the first MiBs of a response to "bytes=N-"

	deltas       *semaphore.Weighted // limits the deltas that are computed at once
	recentPushes memo.Cache[pushKey, time.Time]
}

// New returns a Handler that serves the images in store.
func New(store ImageStore, opt Options) *Handler {
	opt.fill()
	budget := max(memory.Scale(largeBudget), 2*opt.MaxManifest)
	return &Handler{
		store:          store,
		opt:            opt,
		open:           (*images.Blob).Open,
		large:          semaphore.NewWeighted(budget),
		largeLimit:     budget,
		reserveTimeout: reserveTimeout,
		openPause:      openPause,
		deltas:         semaphore.NewWeighted(maxDeltas),
		recentPushes:   memo.Cache[pushKey, time.Time]{Capacity: maxRecentPushes},
	}
}

// call holds the state of one request and its response.
type call struct {
	h     *Handler
	w     *response
	r     *http.Request
	body  *body // the wrapped request body; nil until call.read has been called
	query url.Values
	route route
	// requestedName is the repository as the client wrote it, whereas route.name is the stored
	// name.
	requestedName string
	digest        digest.Digest // the digest in the URL path, or of the manifest that was read or stored
	tag           string        // the tag in the URL path, or ""
	grant         Grant
}

func (c *call) log() *slog.Logger {
	return c.h.opt.Logger.With("method", c.r.Method, "path", c.r.URL.Path, "remote", c.r.RemoteAddr)
}

// ServeHTTP serves all paths below /v2/, and responds with 404 to other paths.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{h: h, w: newResponse(w, r, h.opt.StallTimeout), r: r}
	defer c.end()
	for key, values := range h.opt.Header {
		c.w.Header()[key] = slices.Clone(values)
	}
	c.w.setHeader("Docker-Distribution-Api-Version", "registry/2.0")
	c.w.setHeader("X-Content-Type-Options", "nosniff")
	if err := c.serveWithHolds(); err != nil {
		c.fail(err)
	}
}

// end finishes a request. It also runs if the request has panicked.
func (c *call) end() {
	p := recover()
	if p == nil {
		c.w.end()
		if c.body != nil {
			c.body.end()
		}
		return
	}
	if err, ok := p.(error); ok && errors.Is(err, http.ErrAbortHandler) {
		panic(p)
	}
	c.log().Error("panic: this is a bug", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if c.w.status != 0 {
		panic(http.ErrAbortHandler)
	}
	c.send(newProblem(http.StatusInternalServerError, codeUnknown, "internal error: see the log of the registry", nil))
	c.w.end()
}

// serve validates and authorizes a request, and dispatches it.
func (c *call) serve() (err error) {
	if len(c.r.RequestURI) > maxURL {
		return newProblem(http.StatusRequestURITooLong, codeUnsupported, fmt.Sprintf("the URL is longer than %d bytes", maxURL), nil)
	}
	if c.redirectUncleanPath() {
		return nil
	}
	path, ours := strings.CutPrefix(c.r.URL.Path, c.h.opt.Prefix)
	ok := false
	if ours {
		c.route, ok = parseRoute(path)
		ok = ok && c.h.serves(c.route.kind)
	}
	if !ok {
		if !ours && strings.HasPrefix(path+"/", "/v2/") {
			return newProblem(http.StatusNotFound, codeUnsupported, fmt.Sprintf("the API is at %s/v2/ because http.prefix is set; "+
				"container clients only use /v2/, so a reverse proxy must add the prefix", c.h.opt.Prefix), nil)
		}
		return newProblem(http.StatusNotFound, codeUnsupported, "unknown path: see the endpoints of the OCI distribution specification", nil)
	}
	if c.r.Method == http.MethodOptions {
		c.w.setHeader("Allow", c.allowed())
		return c.empty(http.StatusOK)
	}
	if !slices.Contains(methods[c.route.kind], c.r.Method) {
		return c.notAllowed(fmt.Sprintf("this path does not support %s", c.r.Method))
	}
	// Do not use ParseForm, because it would consume the body if a client uploads a blob with the
	// Content-Type of a form. Like Distribution, the lists ignore malformed parameters.
	if c.r.URL.RawQuery != "" {
		c.query, err = url.ParseQuery(c.r.URL.RawQuery)
	}
	if err != nil && c.route.kind != kindCatalog && c.route.kind != kindTags {
		return newProblem(http.StatusBadRequest, codeUnsupported, "invalid query in the URL", nil)
	}
	if c.route.name != "" || c.route.kind > kindCatalog {
		if err := images.CheckRepository(c.route.name); err != nil {
			return err
		}
	}
	if c.r.Method == http.MethodGet || c.r.Method == http.MethodHead {
		if err := c.namespace(); err != nil {
			return err
		}
	}
	if err := c.authorize(); err != nil {
		return err
	}
	c.hideWithheld()
	c.requestedName = c.route.name
	c.route.name = c.fullName(c.route.name)
	if err := c.reference(); err != nil {
		return err
	}
	if reason := c.whyRefused(c.r.Method); reason != "" {
		return c.notAllowed(reason)
	}
	if c.r.Method == http.MethodGet || c.r.Method == http.MethodHead {
		c.setCacheControl()
	}
	return c.dispatch()
}

// serves reports whether the options enable a kind of path.
func (h *Handler) serves(k kind) bool {
	switch k {
	case kindSummary, kindInventory:
		return h.opt.Followable != nil
	case kindDelta:
		return h.opt.Deltas
	}
	return true
}

func (c *call) dispatch() error {
	switch c.route.kind {
	case kindBase:
		return c.json("application/json", struct{}{})
	case kindCatalog:
		return c.catalog()
	case kindTags:
		return c.tags()
	case kindReferrers:
		return c.referrers()
	case kindSummary:
		return c.summary()
	case kindInventory:
		return c.inventory()
	case kindDelta:
		return c.getDelta()
	case kindUploads:
		if err := c.h.opt.CheckUpload(c.r.Context(), c.route.name); err != nil {
			return err
		}
		return c.startUpload()
	case kindBlob:
		if c.r.Method == http.MethodDelete {
			return c.deleteBlob()
		}
		return c.getBlob()
	case kindManifest:
		switch c.r.Method {
		case http.MethodPut:
			return c.putManifest()
		case http.MethodDelete:
			return c.deleteManifest()
		}
		return c.getManifest()
	}
	return c.upload()
}

// redirectUncleanPath redirects a GET or HEAD of a valid path with surplus slashes, as Distribution
// does. It reports whether it redirected.
func (c *call) redirectUncleanPath() bool {
	given := c.r.URL.Path
	clean := path.Clean(given)
	isRead := c.r.Method == http.MethodGet || c.r.Method == http.MethodHead
	if clean == given || !isRead || strings.Contains(given, "/..") {
		return false
	}
	short, ours := strings.CutPrefix(clean, c.h.opt.Prefix)
	r, ok := parseRoute(short)
	if r.kind == kindBase || r.kind == kindUploads {
		short += "/"
	}
	isValid := ok && (r.name == "" || images.CheckRepository(r.name) == nil)
	if !ours || !isValid || c.h.opt.Prefix+short == given {
		return false
	}
	u := url.URL{Path: c.base() + short, RawQuery: c.r.URL.RawQuery}
	c.w.setHeader("Location", u.String())
	_ = c.empty(http.StatusMovedPermanently)
	return true
}

// authorize authenticates the client and authorizes the request. If the request is a
// cross-repository mount and the client may not pull from the source repository, the request is
// treated as a normal upload.
func (c *call) authorize() (err error) {
	access := c.route.access(c.r.Method)
	ownUpload := c.continuesOwnUpload()
	for i := range access {
		access[i] = c.named(access[i])
		access[i].OwnUpload = ownUpload
	}
	c.grant, err = c.h.opt.Authorize(c.r, access)
	from := c.mountFrom()
	var refusal *Refusal
	if from == "" || errors.As(err, &refusal) && refusal.Status == http.StatusForbidden {
		return c.refused(err)
	}
	_, both := c.h.opt.Authorize(c.r, append(slices.Clone(access), c.named(Access{Type: "repository", Name: from, Action: "pull"})))
	if err != nil {
		// The client may not push to the target repository. Respond with the error of the second
		// Authorize call, if it failed too. That error's WWW-Authenticate challenge asks for access
		// to the mount's source as well as to the target.
		return c.refused(cmp.Or(both, err))
	}
	if both != nil {
		c.query.Del("mount")
	}
	return nil
}

// named returns a copy of the permission with FullName set, if the access rules and the client use
// different names for the repository. For example, the client may say alpine, whereas the rules say
// docker.io/library/alpine.
func (c *call) named(a Access) Access {
	if name := c.fullName(a.Name); a.Type == "repository" && name != a.Name {
		a.FullName = name
	}
	return a
}

// reference parses the digest or tag in the path.
func (c *call) reference() error {
	switch c.route.kind {
	case kindBlob, kindReferrers, kindDelta:
		return c.setDigest(c.route.ref)
	case kindManifest:
		if strings.Contains(c.route.ref, ":") {
			return c.setDigest(c.route.ref)
		}
		c.tag = c.route.ref
		if err := images.CheckTag(c.tag); err != nil {
			if c.r.Method != http.MethodPut {
				return newProblem(http.StatusNotFound, codeManifestUnknown, sentence(err), c.detail())
			}
			return err
		}
	}
	return nil
}

func (c *call) setDigest(s string) (err error) {
	c.digest, err = parseDigest(s)
	return err
}

// parseDigest parses a digest from a client.
func parseDigest(s string) (digest.Digest, error) {
	d := digest.Digest(s)
	err := db.ValidateDigest(d)
	switch {
	case errors.Is(err, digest.ErrDigestUnsupported):
		return "", newProblem(http.StatusBadRequest, codeDigestInvalid, "unsupported digest algorithm: use sha256, sha384, or sha512", map[string]string{"digest": clip(s)})
	case err != nil:
		return "", newProblem(http.StatusBadRequest, codeDigestInvalid, "invalid digest: "+clip(s), map[string]string{"digest": clip(s)})
	}
	return d, nil
}

// clip returns client input as one printable line of limited length.
func clip(s string) string {
	long := len(s) > 256
	s = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s[:min(len(s), 256)])
	if long {
		s += "…"
	}
	return s
}

// fullName returns the name under which a repository is stored.
func (c *call) fullName(repository string) string {
	if r, ok := c.h.store.(Renamer); ok && repository != "" {
		return r.FullName(c.r.Context(), repository)
	}
	return repository
}

// namespace passes the ns query parameter, which names an upstream registry, to the store if the
// store is a Proxy (see "Registry Proxying" in the OCI specification). With other stores, the
// parameter is ignored.
//
// A request that no login could make succeed fails here, before any challenge, because containerd
// would answer the challenge with its password for the named registry.
func (c *call) namespace() error {
	ns := c.query.Get("ns")
	proxy, ok := c.h.store.(Proxy)
	if !ok || ns == "" {
		return nil
	}
	ctx, has := proxy.Namespace(c.r.Context(), ns)
	c.r = c.r.WithContext(ctx)
	if has && isHost(ns) {
		c.w.Header().Set("OCI-Namespace", ns)
	}
	switch c.route.kind {
	case kindManifest:
		return proxy.CheckNamespace(ctx, c.route.name, strings.Contains(c.route.ref, ":"), images.ErrManifestUnknown)
	case kindBlob, kindDelta:
		return proxy.CheckNamespace(ctx, c.route.name, true, images.ErrBlobUnknown)
	case kindTags, kindReferrers:
		return proxy.CheckNamespace(ctx, c.route.name, false, images.ErrNameUnknown)
	}
	return nil
}

func (c *call) notAllowed(message string) error {
	return newProblem(http.StatusMethodNotAllowed, codeUnsupported, message, c.detail()).with("Allow", c.allowed())
}

// whyRefused returns the reason why the configuration forbids an HTTP method, or "" if the method
// is allowed.
func (c *call) whyRefused(method string) string {
	switch {
	case method == http.MethodGet || method == http.MethodHead:
		return ""
	case method == http.MethodDelete && c.route.kind != kindUpload:
		return c.h.opt.WhyRefused(policy.Delete)
	}
	return c.h.opt.WhyRefused(policy.Push)
}

// allowed returns the Allow header (RFC 9110, 10.2.1). It lists the methods that the path supports
// with the current configuration, except for the methods that are passed as arguments.
func (c *call) allowed(except ...string) string {
	list := slices.DeleteFunc(slices.Clone(methods[c.route.kind]), func(method string) bool {
		return c.whyRefused(method) != "" || slices.Contains(except, method)
	})
	return strings.Join(append(list, http.MethodOptions), ", ")
}

// change returns the context for a change to the store that must run to completion, such as a blob
// upload. The context is not canceled when the client disconnects.
//
// Writes of tags and manifests do not use this context, because finishing them after a disconnect
// can be harmful: a late write could overwrite a newer version that the client has pushed since.
// They use the request's own context, so that the store sees the disconnect and can decide whether
// to finish.
func (c *call) change() context.Context { return context.WithoutCancel(c.r.Context()) }

func (c *call) event(e Event) {
	e.Repository = c.route.name
	e.User = c.grant.User
	e.Rule = c.grant.Rule
	e.Follower = c.fromFollower()
	if kv.DeferralOf(c.r.Context()) == nil {
		c.h.opt.Event(c.r, e)
		return
	}
	held := e // Only this copy escapes to the heap.
	c.whenDurable(func(r *http.Request) { c.h.opt.Event(r, held) })
}

// whenDurable calls report at once, unless the request is a step of a copy. Those share one sync,
// which their reports must follow.
func (c *call) whenDurable(report func(*http.Request)) {
	r := c.r
	kv.WhenDurable(r.Context(), func() { report(r) })
}

// reportRefusal calls Options.Refused if err is a policy violation.
func (c *call) reportRefusal(err error) {
	rule, ok := errors.AsType[*images.PolicyError](err)
	if !ok {
		return
	}
	e := Event{Action: ActionPush, Repository: c.route.name, Digest: c.digest, User: c.grant.User, Rule: c.grant.Rule, Blob: c.route.kind != kindManifest}
	switch c.r.Method {
	case http.MethodGet, http.MethodHead:
		e.Action = ActionPull
	case http.MethodDelete:
		e.Action = ActionDelete
	}
	if c.route.kind == kindManifest && c.digest == "" {
		e.Tags = []string{c.route.ref}
	}
	c.whenDurable(func(r *http.Request) { c.h.opt.Refused(r, e, rule.Message) })
}

// empty sends a response without a body.
func (c *call) empty(status int) error {
	if status != http.StatusNoContent && status != http.StatusNotModified {
		c.w.setHeader("Content-Length", "0")
	}
	c.w.WriteHeader(status)
	return nil
}

// json sends v as JSON.
func (c *call) json(mediaType string, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return c.document(mediaType, body)
}

// document sends an encoded document.
func (c *call) document(mediaType string, body []byte) error {
	c.w.setHeader("Content-Type", mediaType)
	c.w.setHeader("Content-Length", strconv.Itoa(len(body)))
	c.w.WriteHeader(http.StatusOK)
	c.w.content(body)
	return nil
}
