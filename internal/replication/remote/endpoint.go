package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// dialTimeout limits the time to connect to upstream. headerTimeout limits the wait for a
	// response's header.
	dialTimeout   = 10 * time.Second
	headerTimeout = 30 * time.Second
	// cacheOpenTimeout is the Endpoint.openTimeout of a cache, whose clients are waiting.
	cacheOpenTimeout = time.Minute
	// stallTimeout is the longest time that a response body may deliver no data.
	stallTimeout = 30 * time.Second
	// pingAfter is how long an HTTP/2 connection may be idle before it is pinged, and pingTimeout
	// limits the wait for the reply. Without pings, a dead connection would receive all requests
	// until TCP times out after about 15 minutes.
	pingAfter   = 10 * time.Second
	pingTimeout = 10 * time.Second
)

// ManifestTypes are the media types that the mirror accepts. Schema 1 is left out, so that
// registries do not convert manifests to it.
var ManifestTypes = []string{
	v1.MediaTypeImageIndex, v1.MediaTypeImageManifest,
	"application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.docker.distribution.manifest.v2+json",
	"application/vnd.oci.artifact.manifest.v1+json",
}

// EndpointOptions configure an Endpoint. URL is required.
type EndpointOptions struct {
	// URL is an address such as https://registry-1.docker.io. The path /v2/PROJECT selects the
	// repositories below PROJECT, as for a proxy project of Harbor.
	URL string
	// Name is the name under which users know the registry. If it is docker.io, the registry at URL
	// is treated as Docker Hub or a mirror of Docker Hub.
	Name string
	// Aliases are other host names of the registry, with optional ports.
	Aliases []string
	// Credentials returns the user and password, and is called for each request. If it is nil,
	// requests are anonymous.
	Credentials Credentials
	// TrustedRealms, unless it is empty, lists the origins of the only token servers to use beside
	// the registry's own, such as https://auth.example.com.
	TrustedRealms []string
	RootCAs       *x509.CertPool // nil selects the system's root CAs
	// Certificates are presented to a server that asks for a client certificate.
	Certificates []tls.Certificate
	// Connections limits the connections of one download. 1 turns ranges off, and 0 means 16.
	Connections int
	// Dial and Lookup let tests replace the dialer and the DNS resolver.
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// Credentials returns a user and a password. It is called with refused set to true after the
// registry has rejected the previous result.
type Credentials = func(ctx context.Context, refused bool) (user, password string, err error)

// Endpoint sends single requests to a registry. It is safe for concurrent use, but its fields must
// not change after the first request.
type Endpoint struct {
	URL          *url.URL
	Names        []string // canonical host names; the first is the host of URL, with any project
	IsHub        bool     // true for Docker Hub and its mirrors
	Lookup       func(ctx context.Context, network, host string) ([]netip.Addr, error)
	StallTimeout time.Duration // the longest time that a blob may deliver no data

	http          *http.Client
	loginClient   *http.Client // like http, but may refuse token servers
	project       string       // the prefix of all repositories upstream, or ""
	credentials   Credentials
	header        http.Header          // added to every request
	loginHint     string               // tells the user how to supply a password
	minProgress   int                  // the minimum number of bytes of a blob that must arrive within StallTimeout
	lastResponse  atomic.Int64         // Unix time in ns of the last response
	retryAfter    expiring.Map[string] // the last Retry-After header for each URL, recorded by retryAfterTransport
	openTimeout   time.Duration        // limits the time until a blob starts to arrive, apart from the wait for its headers
	refusedTokens expiring.Map[struct{}]
	isHarbor      atomic.Bool
	heartbeat     heartbeat
	limits        limits
	link          link
	buffers       *rangeBuffers
	connections   int64 // the limit for each download

	mu     sync.Mutex
	login  auth.Credential // the credentials with which u.client was created
	client *auth.Client    // caches bearer tokens
}

// Origin returns the canonical name of the registry with the given URL: its host and path, without
// a trailing /v2. If the URL cannot be parsed, Origin returns it unchanged.
func Origin(address string) string {
	u, err := parse(address)
	if err != nil {
		return address
	}
	return u.Host + u.Path
}

func parse(text string) (*url.URL, error) {
	address, err := url.Parse(text)
	if err != nil {
		return nil, err
	}
	switch address.Host {
	case "docker.io", "index.docker.io", "hub.docker.com": // "docker info" prints https://index.docker.io/v1/.
		address.Host, address.Path = dockerHub, ""
	}
	address.Path = strings.TrimSuffix(strings.TrimSuffix(address.Path, "/"), "/v2")
	return address, nil
}

// NewEndpoint returns an Endpoint. It does no I/O.
func NewEndpoint(opt EndpointOptions) (*Endpoint, error) {
	u, err := newEndpoint(opt)
	if err != nil {
		return nil, err
	}
	u.limits.burstRetries = maxBurstRetries
	u.openTimeout = cacheOpenTimeout
	project, hasProject := strings.CutPrefix(u.URL.Path, "/v2/")
	namesAPI := strings.HasSuffix(strings.TrimSuffix(opt.URL, "/"), "/v2")
	if hasProject && !namesAPI {
		u.project = project
		u.URL.Path = ""
		// A client that names only the host means all of its repositories, not this project.
		u.Names[0] += "/" + project
	}
	return u, nil
}

// newEndpoint returns an Endpoint for a Client, which reads a whole registry and waits for rate
// limits itself.
func newEndpoint(opt EndpointOptions) (*Endpoint, error) {
	address, err := parse(opt.URL)
	if err != nil {
		return nil, err
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout = headerTimeout
	transport.OnProxyConnectResponse = checkTunnel
	transport.MaxIdleConnsPerHost = maxRanges
	transport.MaxConnsPerHost = maxConnections
	transport.DisableCompression = true // Content-Length must be the size of the content.
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout}
	if opt.RootCAs != nil || len(opt.Certificates) > 0 {
		transport.TLSClientConfig = &tls.Config{RootCAs: opt.RootCAs, Certificates: opt.Certificates}
	}
	u := &Endpoint{URL: address, Names: namesOf(address, opt.Aliases), credentials: opt.Credentials, Lookup: net.DefaultResolver.LookupNetIP, StallTimeout: stallTimeout}
	u.openTimeout = requestTimeout
	u.heartbeat.lock = ctxlock.New()
	u.buffers = sharedBuffers()
	u.connections = int64(cmp.Or(opt.Connections, maxRanges))
	u.loginHint = "see username in the configuration"
	u.IsHub = u.Names[0] == dockerHub || HostName(opt.Name, "https") == dockerHub
	dial := (&net.Dialer{Timeout: dialTimeout, KeepAlive: headerTimeout}).DialContext
	if opt.Lookup != nil {
		u.Lookup = opt.Lookup
	}
	if opt.Dial != nil {
		dial = opt.Dial
	}
	transport.DialContext = (&dialGuard{up: u, dial: dial}).connect
	u.http = &http.Client{Transport: &retryAfterTransport{newSplitTransport(transport), u}}
	u.loginClient = u.http
	if len(opt.TrustedRealms) > 0 {
		return u, u.restrictRealms(opt.TrustedRealms)
	}
	return u, nil
}

// Close closes idle connections.
func (u *Endpoint) Close() { u.http.CloseIdleConnections() }

// Transport returns the underlying transport, so that tests can adjust it before the first request.
func (u *Endpoint) Transport() *http.Transport {
	return u.http.Transport.(*retryAfterTransport).Transport
}

// Name returns the canonical name of a repository. It adds library/ to Docker Hub's official
// images.
func (u *Endpoint) Name(repository string) string {
	if u.IsHub && repository != "" && !strings.Contains(repository, "/") {
		return "library/" + repository
	}
	return repository
}

// wireName returns the name that a repository has in requests and in the scopes of tokens.
func (u *Endpoint) wireName(repository string) string {
	if u.project == "" {
		return u.Name(repository)
	}
	return u.project + "/" + u.Name(repository)
}

// do sends a request about a repository. The error is ErrNotFound, an *Error, or the context's
// error.
func (u *Endpoint) do(ctx context.Context, method, repository, path string, query url.Values, header http.Header) (*http.Response, error) {
	name := u.wireName(repository)
	target := u.URL.JoinPath("v2", name, path)
	target.RawQuery = query.Encode()
	return u.send(ctx, method, name, target, header)
}

func (u *Endpoint) send(ctx context.Context, method, name string, target *url.URL, header http.Header) (*http.Response, error) {
	kind := kindOf(target.Path)
	if wait := u.limits.wait(kind); wait > 0 {
		return nil, u.limited(wait)
	}
	resp, err := u.sendNow(ctx, method, name, target, header)
	// Upstream may refuse a repetition only because the first request is still open.
	affectsOthers := !isRepeat(ctx)
	if affectsOthers && kind == blobRequest && isTooManyRequests(err) {
		u.limits.pauseRanges()
	}
	hasYielded := affectsOthers && u.limits.yieldRanges(err)
	if hasYielded && sleep.For(ctx, burstPause) == nil {
		resp, err = u.sendNow(ctx, method, name, target, header)
	}
	for range u.limits.burstRetries {
		if !u.limits.isBurst(err) || sleep.For(ctx, burstPause) != nil {
			break
		}
		resp, err = u.sendNow(ctx, method, name, target, header)
	}
	var refused *Error
	if affectsOthers && errors.As(err, &refused) && refused.IsLimit() {
		u.limits.refused(kind, refused.RetryAfter)
	}
	return resp, err
}

// sendNow is like send, but does not check the rate limits. name is the repository that the request
// is authorized to pull from. If it is empty, the request is authorized to list the catalog.
func (u *Endpoint) sendNow(ctx context.Context, method, name string, target *url.URL, header http.Header) (*http.Response, error) {
	scope := auth.ScopeRegistryCatalog
	if name != "" {
		scope = auth.ScopeRepository(name, auth.ActionPull)
	}
	ctx = auth.AppendScopesForHost(ctx, u.URL.Host, scope)
	req, err := http.NewRequestWithContext(ctx, method, target.String(), nil)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, u.header)
	maps.Copy(req.Header, header)
	client, err := u.authorized(ctx, false)
	if err != nil {
		return nil, err
	}
	resp, err := u.tryRenewing(client, req, name == "")
	// If the registry has denied the request, the password may have expired. Obtain the credentials
	// again, and retry once if they have changed.
	if refused, ok := errors.AsType[*Error](err); ok && refused.IsDenied() && !errors.Is(err, errRedirectTarget) && u.credentials != nil {
		if other, err := u.authorized(ctx, true); err == nil && other != client {
			return u.tryRenewing(other, req.Clone(ctx), name == "")
		}
	}
	return resp, err
}

func (u *Endpoint) try(client *auth.Client, req *http.Request) (*http.Response, error) {
	sent := time.Now().UnixNano()
	resp, err := client.Do(req)
	if err != nil {
		return nil, u.broken(req.Context(), err, sent)
	}
	u.lastResponse.Store(time.Now().UnixNano())
	if !u.isRedirected(resp.Request) {
		u.limits.observe(resp.Header)
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNotFound {
		u.limits.admitted()
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		defer resp.Body.Close()
		return nil, u.refused(resp)
	}
	return resp, nil
}

// broken returns the error for a request that received no response.
func (u *Endpoint) broken(ctx context.Context, err error, sent int64) error {
	if err := ctx.Err(); errors.Is(err, context.Canceled) {
		return err
	}
	e := u.Failed(err)
	e.unreachable = e.Status == 0 && u.lastResponse.Load() < sent
	return e
}

// isRedirected reports whether r is the result of a redirect to a URL outside upstream's /v2/ API,
// such as an object store or a web page. The response to r then says nothing about upstream itself.
func (u *Endpoint) isRedirected(r *http.Request) bool {
	api := strings.TrimSuffix(u.URL.Path, "/") + "/v2/"
	return r.Response != nil && (u.isOtherHost(r.URL) || !strings.HasPrefix(r.URL.Path, api))
}

func (u *Endpoint) isOtherHost(target *url.URL) bool {
	return HostName(target.Host, target.Scheme) != HostName(u.URL.Host, u.URL.Scheme)
}

// retryAfterTransport records the Retry-After headers of error responses, because the errors of
// package auth do not include them, and notices Harbor's challenge. It also marks a transport error
// with errRedirectTarget if the failed request was redirected out of upstream's API, for example to
// an object store.
type retryAfterTransport struct {
	*splitTransport
	up *Endpoint
}

func (p *retryAfterTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := p.up.roundTrip(p.splitTransport, r)
	switch {
	case err != nil && p.up.isRedirected(r):
		return nil, p.up.redirectFailed(r, err)
	case err != nil:
		return nil, err
	case resp.StatusCode >= http.StatusBadRequest:
		if strings.Contains(resp.Header.Get("Www-Authenticate"), `service="harbor-registry"`) {
			p.up.isHarbor.Store(true)
		}
		if after := resp.Header.Get("Retry-After"); after != "" {
			p.up.retryAfter.Put(r.URL.Host+r.URL.Path, after, headerTimeout)
		}
	case resp.StatusCode >= http.StatusMultipleChoices: // A redirect shows that upstream is reachable.
		p.up.lastResponse.Store(time.Now().UnixNano())
	}
	return resp, nil
}

// IsHarbor reports whether a challenge has named Harbor's token service.
func (u *Endpoint) IsHarbor() bool { return u.isHarbor.Load() }

// maxErrorBody limits how many bytes of an error response are read.
const maxErrorBody = 16 << 10

// errorMessage returns the code and the message of the first error in a response. The last result
// is true if the body is in a registry's error format.
func errorMessage(resp *http.Response) (code, message string, known bool) {
	var body struct {
		Errors []struct{ Code, Message string }
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	if json.Unmarshal(text, &body) != nil || len(body.Errors) == 0 {
		return "", "", false
	}
	return body.Errors[0].Code, body.Errors[0].Message, true
}

// NoResponse returns the error for a request that has timed out. since is when the request was
// sent. If upstream has not responded to any other request since then either, the error marks
// upstream as unreachable.
func (u *Endpoint) NoResponse(since time.Time) *Error {
	e := u.Failed(errNoResponse)
	e.unreachable = u.lastResponse.Load() < since.UnixNano()
	return e
}
