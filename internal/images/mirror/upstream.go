package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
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
)

const (
	// dialTimeout and headerTimeout bound how long the mirrored registry may take
	// to accept a connection, and to begin a response.
	dialTimeout   = 10 * time.Second
	headerTimeout = 30 * time.Second
	// stallTimeout bounds how long it may send nothing in the middle of one.
	stallTimeout = 30 * time.Second
	// pingAfter is how long a connection of HTTP/2 may be silent before it is probed,
	// and pingTimeout how long the answer may take. Otherwise a dead connection would
	// get all requests until the system gives it up, which takes a quarter of an hour.
	pingAfter   = 10 * time.Second
	pingTimeout = 10 * time.Second
)

// manifestTypes are the supported types. Without schema 1, registries do not
// convert manifests.
var manifestTypes = []string{
	v1.MediaTypeImageIndex, v1.MediaTypeImageManifest,
	"application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.docker.distribution.manifest.v2+json",
	"application/vnd.oci.artifact.manifest.v1+json",
}

// upstream is the mirrored registry.
type upstream struct {
	url         *url.URL
	names       []string // of it, as hostName writes them
	isHub       bool     // Docker Hub, or something that stands for it
	http        *http.Client
	credentials func(ctx context.Context, refused bool) (user, password string, err error)
	lookup      func(ctx context.Context, network, host string) ([]netip.Addr, error)
	stall       time.Duration
	heard       atomic.Int64        // Unix time in ns of the last response
	resting     expiringMap[bool]   // tags and lists that it is not asked about: see backOff
	retryAfter  expiringMap[string] // the last Retry-After of addresses: see patient
	limits      limits

	mu     sync.Mutex
	login  auth.Credential // of client
	client *auth.Client    // knows tokens
}

// Origin names the registry at an address, however that is written.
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
	case "docker.io", "index.docker.io", "hub.docker.com": // https://index.docker.io/v1/ is what docker info says
		address.Host, address.Path = dockerHub, ""
	}
	address.Path = strings.TrimSuffix(strings.TrimSuffix(address.Path, "/"), "/v2")
	return address, nil
}

func newUpstream(opt Options) (*upstream, error) {
	address, err := parse(opt.URL)
	if err != nil {
		return nil, err
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout = headerTimeout
	transport.MaxIdleConnsPerHost = 16
	transport.MaxConnsPerHost = maxConnections
	transport.DisableCompression = true // the length is that of the content
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout}
	u := &upstream{url: address, names: namesOf(address, opt.Aliases), credentials: opt.Credentials, lookup: net.DefaultResolver.LookupNetIP, stall: stallTimeout}
	u.isHub = u.names[0] == dockerHub || hostName(opt.Name, "https") == dockerHub
	dial := (&net.Dialer{Timeout: dialTimeout, KeepAlive: headerTimeout}).DialContext
	if opt.Lookup != nil {
		u.lookup = opt.Lookup
	}
	if opt.Dial != nil {
		dial = opt.Dial
	}
	transport.DialContext = (&guard{up: u, dial: dial}).connect
	u.http = &http.Client{Transport: &retryAfterTransport{transport, u}}
	return u, nil
}

func (u *upstream) close() { u.http.CloseIdleConnections() }

// name returns the name of a repository in the mirrored registry and the storage:
// Docker's official images have a prefix that people omit.
func (u *upstream) name(repository string) string {
	if u.isHub && !strings.Contains(repository, "/") {
		return "library/" + repository
	}
	return repository
}

// do sends a request about a repository. The error is errNotFound, an *Error, or
// that of ctx.
func (u *upstream) do(ctx context.Context, method, repository, path string, query url.Values, header http.Header) (*http.Response, error) {
	name := u.name(repository)
	target := u.url.JoinPath("v2", name, path)
	target.RawQuery = query.Encode()
	return u.send(ctx, method, name, target, header)
}

func (u *upstream) send(ctx context.Context, method, name string, target *url.URL, header http.Header) (*http.Response, error) {
	kind := kindOf(target.Path)
	if wait := u.limits.wait(kind); wait > 0 {
		return nil, u.limited(wait)
	}
	resp, err := u.sendNow(ctx, method, name, target, header)
	var refused *Error
	if errors.As(err, &refused) && refused.isLimit() {
		u.limits.refused(kind, refused.RetryAfter)
	}
	return resp, err
}

// sendNow is send without checking the rate limits.
func (u *upstream) sendNow(ctx context.Context, method, name string, target *url.URL, header http.Header) (*http.Response, error) {
	ctx = auth.AppendScopesForHost(ctx, u.url.Host, auth.ScopeRepository(name, auth.ActionPull))
	req, err := http.NewRequestWithContext(ctx, method, target.String(), nil)
	if err != nil {
		return nil, err
	}
	for key, values := range header {
		req.Header[key] = values
	}
	client, err := u.authorized(ctx, false)
	if err != nil {
		return nil, err
	}
	resp, err := u.try(client, req)
	var refused *Error
	if errors.As(err, &refused) && refused.denied() && !errors.Is(err, errElsewhere) && u.credentials != nil { // it may have expired
		if other, err := u.authorized(ctx, true); err == nil && other != client {
			return u.try(other, req.Clone(ctx))
		}
	}
	return resp, err
}

func (u *upstream) try(client *auth.Client, req *http.Request) (*http.Response, error) {
	sent := time.Now().UnixNano()
	resp, err := client.Do(req)
	if err != nil {
		return nil, u.broken(req.Context(), err, sent)
	}
	u.heard.Store(time.Now().UnixNano())
	if !u.isElsewhere(resp.Request) {
		u.resting.put(allKeys, false, u.limits.note(resp.Header))
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		defer resp.Body.Close()
		return nil, u.refused(resp)
	}
	return resp, nil
}

// broken returns the error for a request without a response.
func (u *upstream) broken(ctx context.Context, err error, sent int64) error {
	if err := ctx.Err(); errors.Is(err, context.Canceled) {
		return err
	}
	e := u.failed(err)
	e.unreachable = e.Status == 0 && u.heard.Load() < sent
	return e
}

// isElsewhere reports whether a redirect has led a request out of the registry: to its
// storage, another registry, or a web page. Nothing there speaks for the registry itself.
func (u *upstream) isElsewhere(r *http.Request) bool {
	return r.Response != nil && (hostName(r.URL.Host, r.URL.Scheme) != u.names[0] || !strings.HasPrefix(r.URL.Path, u.url.JoinPath("v2/").Path))
}

// retryAfterTransport records Retry-After headers, which the errors of package
// auth lack, and who has failed to answer after a redirect.
type retryAfterTransport struct {
	*http.Transport
	up *upstream
}

func (p *retryAfterTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := p.Transport.RoundTrip(r)
	switch {
	case err != nil && p.up.isElsewhere(r):
		return nil, fmt.Errorf("%w: %w", errElsewhere, err)
	case err != nil:
		return nil, err
	case resp.StatusCode >= http.StatusBadRequest:
		if after := resp.Header.Get("Retry-After"); after != "" {
			p.up.retryAfter.put(r.URL.Host+r.URL.Path, after, headerTimeout)
		}
	case resp.StatusCode >= http.StatusMultipleChoices: // the registry is there, whatever it refers to
		p.up.heard.Store(time.Now().UnixNano())
	}
	return resp, nil
}

// maxErrorBody limits how much of an error response is read.
const maxErrorBody = 16 << 10

// errorMessage returns the first message of an error response; known reports
// whether it has a registry's format.
func errorMessage(resp *http.Response) (message string, known bool) {
	var body struct{ Errors []struct{ Message string } }
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	if json.Unmarshal(text, &body) != nil || len(body.Errors) == 0 {
		return "", false
	}
	said := strings.Join(strings.Fields(body.Errors[0].Message), " ")
	return said[:min(len(said), 200)], true
}
