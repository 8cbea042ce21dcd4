package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	// requestTimeout limits the duration of a request, excluding the transfer of a blob's content.
	// It is also the longest Retry-After pause that a Client waits for; a longer pause makes the
	// request fail.
	requestTimeout = 2 * time.Minute
	// listTimeout limits the time to read all pages of a catalog or a tag list.
	listTimeout = 10 * time.Minute
	// The pause between the attempts of a request doubles from firstRetryPause to maxRetryPause.
	firstRetryPause = 250 * time.Millisecond
	maxRetryPause   = 30 * time.Second
	// maxLimitWait limits the total time that a request waits for rate limits to end.
	maxLimitWait = 5 * time.Minute
	// minClientProgress is how many bytes of a blob must arrive within stallTimeout.
	minClientProgress = 16 << 10
	maxManifest       = db.DefaultMaxManifest
)

var (
	// ErrNoCatalog means that a registry does not list its repositories, either at all or for the
	// credentials in use.
	ErrNoCatalog = errors.New("the registry does not list its repositories")
	// ErrPartialCatalog means that a registry has listed only some of its repositories. It wraps
	// ErrNoCatalog.
	ErrPartialCatalog = fmt.Errorf("%w completely", ErrNoCatalog)
	// ErrUnavailable means that a request has failed for a reason that affects all requests to the
	// registry, such as an outage or a rate limit. A Client wraps it, so test for it with
	// errors.Is.
	ErrUnavailable = errors.New("the registry is unavailable")
	// ErrRateLimited means that a rate limit lasts longer than a Client is willing to wait. It
	// wraps ErrUnavailable.
	ErrRateLimited = fmt.Errorf("%w", ErrUnavailable)
	// ErrTooLong means that a response exceeds the limit that was passed to Client.Get.
	ErrTooLong = errors.New("the response is too long")
)

// ClientOptions configure a Client. URL is required.
type ClientOptions struct {
	URL         string
	Credentials Credentials // nil for anonymous requests
	// LoginHint tells the user how to supply a password. It is added to the error when the registry
	// responds to an anonymous request with status 401.
	LoginHint string
	RootCAs   *x509.CertPool // nil selects the system's root CAs
	Header    http.Header    // added to every request
	// Certificates are presented to a server that asks for a client certificate.
	Certificates []tls.Certificate
	// Attempts is the maximum number of times that a request is sent if it fails temporarily. The
	// default is 1. Attempts that a rate limit refuses do not count.
	Attempts int
	// Connections limits the connections of one download. 1 turns ranges off, and 0 means 16.
	Connections int
	// Dial replaces the dialer in tests.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Client reads from any registry without caching, and implements transfer.Source. It sends its
// requests through an Endpoint, which authenticates, respects rate limits, and refuses redirects
// from a public registry to private addresses. Client also limits the duration and the size of
// every response. It is safe for concurrent use.
type Client struct {
	up       *Endpoint
	attempts int
	hint     string // tells the user how to supply a password (ClientOptions.LoginHint)
	// harbor says whether the registry is Harbor. hasInventory says whether it serves the inventory
	// endpoint, at which an elliptics-registry lists a repository's tags with their push times.
	// Each is nil until a response has revealed the answer.
	harbor, hasInventory atomic.Pointer[bool]
	// waiting is when the first call began since another one has ended, or nil.
	waiting atomic.Pointer[time.Time]
}

// NewClient returns a Client. It does no I/O.
func NewClient(opt ClientOptions) (*Client, error) {
	up, err := newEndpoint(EndpointOptions{
		URL: opt.URL, Credentials: opt.Credentials, Dial: opt.Dial, RootCAs: opt.RootCAs, Certificates: opt.Certificates,
		Connections: opt.Connections,
	})
	if err != nil {
		return nil, err
	}
	up.header = opt.Header
	up.minProgress = minClientProgress
	up.loginHint = cmp.Or(opt.LoginHint, up.loginHint)
	up.limits.ignoreQuota = true
	return &Client{up: up, attempts: opt.Attempts, hint: opt.LoginHint}, nil
}

// Close closes idle connections.
func (c *Client) Close() { c.up.Close() }

// Tags returns the tags of a repository, sorted but not validated. It fails with
// images.ErrNameUnknown if the registry does not have the repository.
func (c *Client) Tags(ctx context.Context, repository string) ([]string, error) {
	if err := images.CheckRepository(repository); err != nil {
		return nil, err
	}
	tags, err := c.list(ctx, repository, "tags/list", parseTagList)
	if errors.Is(err, ErrNotFound) && !errors.Is(err, ErrProxyNotFound) {
		return nil, fmt.Errorf("%w in %s", images.ErrNameUnknown, c.up.URL.Host)
	}
	return tags, c.unexplained(err)
}

func (c *Client) list(ctx context.Context, repository, path string, parse func([]byte) ([]string, error)) (all []string, err error) {
	var at cursor // A retry continues with the page that failed.
	err = c.call(ctx, listTimeout, func(ctx context.Context) error {
		return c.up.resumePages(ctx, repository, path, &at, func(_ http.Header, content []byte) error {
			c.waiting.Store(nil) // A resumed listing is making progress.
			page, err := parse(content)
			all = append(all, page...)
			if len(all) > maxNames {
				return jsonlimit.ErrTooManyValues
			}
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// Tag is a tag in another registry.
type Tag struct {
	Name   string
	Digest digest.Digest
	Pushed time.Time // zero if the registry does not reveal the time of the push
}

// Resolve looks up a tag or a digest. It fails with images.ErrManifestUnknown only if the registry
// states that the manifest does not exist. Status 404 alone is not enough, because a proxy may send
// it for other reasons.
func (c *Client) Resolve(ctx context.Context, repository, name string) (Tag, error) {
	invalid := images.CheckRepository(repository)
	if invalid == nil && digest.Digest(name).Validate() != nil {
		invalid = images.CheckTag(name)
	}
	if invalid != nil {
		return Tag{}, invalid
	}
	tag := Tag{Name: name}
	err := c.call(ctx, requestTimeout, func(ctx context.Context) error {
		resp, err := c.up.do(ctx, http.MethodHead, repository, "manifests/"+name, nil, http.Header{"Accept": ManifestTypes})
		if err == nil {
			resp.Body.Close()
			tag.Pushed, _ = http.ParseTime(resp.Header.Get("Last-Modified"))
			tag.Digest = digest.Digest(resp.Header.Get("Docker-Content-Digest"))
			if tag.Digest.Validate() == nil {
				return nil
			}
		} else if !isInconclusive(err) {
			return err
		}
		m, err := c.manifest(ctx, repository, name, maxManifest)
		if err == nil {
			tag.Digest = m.Digest
		}
		return err
	})
	switch {
	case errors.Is(err, errManifestUnknown):
		return Tag{}, fmt.Errorf("%w in %s", images.ErrManifestUnknown, c.up.URL.Host)
	case err != nil:
		return Tag{}, c.unexplained(err)
	}
	return tag, nil
}

// Manifest reads a manifest. It fails with fs.ErrNotExist if the registry states that the manifest
// does not exist, and with images.ErrTooLarge if the manifest has more than limit bytes.
func (c *Client) Manifest(ctx context.Context, repository string, d digest.Digest, limit int64) (content []byte, mediaType string, err error) {
	var m *images.Manifest
	err = c.call(ctx, requestTimeout, func(ctx context.Context) (err error) {
		m, err = c.manifest(ctx, repository, d.String(), limit)
		return err
	})
	switch {
	case errors.Is(err, errManifestUnknown):
		return nil, "", fs.ErrNotExist
	case err != nil:
		return nil, "", c.unexplained(err)
	}
	if err := jsonlimit.Unmarshal(m.Content, &struct{}{}, maxValues); err != nil {
		return nil, "", c.up.Failed(fmt.Errorf("invalid manifest: %w", err))
	}
	return m.Content, m.MediaType, nil
}

// ManifestByName reads a manifest by its tag or its digest, with one GET request, whose refusal
// includes the registry's reason.
func (c *Client) ManifestByName(ctx context.Context, repository, name string) (m *images.Manifest, err error) {
	err = c.call(ctx, requestTimeout, func(ctx context.Context) (err error) {
		m, err = c.manifest(ctx, repository, name, maxManifest)
		return err
	})
	return m, c.unexplained(err)
}

// manifest reads a manifest. Harbor sends the same error code, NOT_FOUND, for a missing manifest
// and for a missing repository. To tell them apart, manifest then requests the repository's tag
// list. If that succeeds, the repository exists, and the error is errManifestUnknown.
func (c *Client) manifest(ctx context.Context, repository, reference string, limit int64) (*images.Manifest, error) {
	m, err := c.up.Manifest(ctx, repository, reference, limit)
	if errors.Is(err, errHarborNotFound) {
		err = cmp.Or(c.up.Readable(ctx, repository), errManifestUnknown)
	}
	return m, err
}

// Referrers lists the referrers of a manifest, using the referrers API or, if the registry lacks
// that API, the fallback tag.
func (c *Client) Referrers(ctx context.Context, repository string, d digest.Digest) (all []v1.Descriptor, err error) {
	err = c.call(ctx, requestTimeout, func(ctx context.Context) (err error) {
		all, err = c.up.Referrers(ctx, repository, d)
		return err
	})
	return all, c.unexplained(err)
}

// CurrentReferrers lists the referrers of a manifest using only the referrers API, and returns
// nothing if the registry lacks that API. Unlike Referrers, it does not read the fallback tag. The
// index under that tag is maintained by clients, and so may still list deleted referrers.
func (c *Client) CurrentReferrers(ctx context.Context, repository string, d digest.Digest) (all []v1.Descriptor, err error) {
	err = c.call(ctx, requestTimeout, func(ctx context.Context) (err error) {
		if all, err = c.up.referrersFromAPI(ctx, repository, d); len(all) == 0 && lacksReferrersAPI(err) {
			return nil
		}
		return err
	})
	return all, c.unexplained(err)
}

// Size returns the size of a blob in bytes. It fails with fs.ErrNotExist if the blob does not
// exist.
func (c *Client) Size(ctx context.Context, repository string, blob images.Reference) (size int64, err error) {
	err = c.call(ctx, requestTimeout, func(context.Context) (err error) {
		size, err = c.up.Size(ctx, repository, blob.Digest) // It has its own, longer timeout.
		return err
	})
	if size < 0 {
		size = blob.Size
	}
	return size, c.blobError(err)
}

// Blob opens a blob at an offset, or fails with fs.ErrNotExist. The returned reader fails if less
// than 16 KiB arrive within 30 seconds, or if the blob is longer than its reference states.
func (c *Client) Blob(ctx context.Context, repository string, blob images.Reference, offset int64) (io.ReadCloser, error) {
	var content io.ReadCloser
	err := c.call(ctx, requestTimeout, func(context.Context) (err error) {
		// Use the caller's ctx rather than the context that c.call passes, which ends when this
		// function returns. The blob is read later, and the returned reader detects stalls itself.
		content, _, err = c.up.Download(ctx, repository, blob.Digest, offset)
		return err
	})
	if err != nil {
		return nil, c.blobError(err)
	}
	size := blob.Size
	if size <= 0 {
		// Some old clients omitted the size of the configuration blob from the manifest. Limit such
		// a blob to the maximum size of a manifest.
		size = maxManifest
	}
	return &boundedBlob{content, size - offset}, nil
}

// BlameRanges is like Endpoint.BlameRanges.
func (c *Client) BlameRanges(d digest.Digest) bool { return c.up.BlameRanges(d) }

// boundedBlob is a blob reader that fails if the registry sends more than the expected size, so
// that the disk does not fill up.
type boundedBlob struct {
	io.ReadCloser
	left int64
}

func (b *boundedBlob) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.left -= int64(n)
	if b.left < 0 {
		return 0, errors.New("the blob is longer than its manifest states")
	}
	return n, err
}

func (c *Client) blobError(err error) error {
	if errors.Is(err, ErrNotFound) && !errors.Is(err, ErrProxyNotFound) {
		return fs.ErrNotExist
	}
	return c.unexplained(err)
}

// unexplained converts an error that looks like "not found", but does not prove that the content is
// missing, into an ordinary failure:
//
//   - ErrNotFound is wrapped in an *Error, because the 404 may come from a proxy.
//   - fs.ErrNotExist is reduced to its text, because callers take that error to mean that the
//     registry lacks the content.
//
// Other errors are returned unchanged.
func (c *Client) unexplained(err error) error {
	switch {
	case errors.Is(err, ErrNotFound):
		return &Error{Upstream: c.up.URL.Host, Status: http.StatusNotFound, Err: fmt.Errorf("status 404: %w", err)}
	case errors.Is(err, fs.ErrNotExist): // A local file, such as the password file, is missing.
		return errors.New(err.Error())
	}
	return err
}

// Get sends a GET request for a path below the registry's URL, and returns the response. It fails
// with ErrTooLong if the body exceeds limit bytes. The request is authorized to pull from the given
// repository. If the repository is "", it is authorized to list the catalog instead. For any status
// but 200, Get returns an *Error.
func (c *Client) Get(ctx context.Context, repository, path string, query url.Values, header http.Header, limit int64) (content []byte, responseHeader http.Header, err error) {
	target := c.up.URL.JoinPath(path)
	target.RawQuery = query.Encode()
	err = c.call(ctx, requestTimeout, func(ctx context.Context) error {
		resp, err := c.up.send(ctx, http.MethodGet, c.up.Name(repository), target, header)
		if err != nil {
			return c.unexplained(err)
		}
		defer resp.Body.Close()
		responseHeader = resp.Header
		if content, err = io.ReadAll(io.LimitReader(resp.Body, limit+1)); err != nil {
			return c.up.Failed(err)
		}
		if int64(len(content)) > limit {
			return &Error{Upstream: c.up.URL.Host, Sent: "too long a response", Err: fmt.Errorf("%w: %s has more than %d bytes", ErrTooLong, path, limit)}
		}
		return nil
	})
	return content, responseHeader, err
}

// GetWithPassword is like Get, but sends the password instead of waiting for an authentication
// challenge. It is for requests that are not part of the distribution specification.
func (c *Client) GetWithPassword(ctx context.Context, path string, query url.Values, limit int64) ([]byte, error) {
	login := &http.Request{Header: http.Header{}}
	if c.up.credentials != nil {
		user, password, err := c.up.credentials(ctx, false)
		if err != nil {
			return nil, c.unexplained(err)
		}
		if password != "" && user != IdentityToken {
			login.SetBasicAuth(user, password)
		}
	}
	content, _, err := c.Get(ctx, "", path, query, login.Header, limit)
	return content, err
}

// Stalled returns how long the Client has been waiting without finishing any request, as during a
// rate limit or for a registry that hangs. An answered heartbeat counts as a finished request.
func (c *Client) Stalled() time.Duration {
	if since := c.waiting.Load(); since != nil {
		lastHeartbeat := time.Unix(0, c.up.heartbeat.lastAnswer.Load())
		return min(time.Since(*since), time.Since(lastHeartbeat))
	}
	return 0
}

// call runs the function request with the given timeout, and retries it after temporary failures.
func (c *Client) call(ctx context.Context, timeout time.Duration, request func(context.Context) error) error {
	if timeout <= requestTimeout { // A list may consist of many requests.
		began := time.Now()
		c.waiting.CompareAndSwap(nil, &began)
	}
	defer c.waiting.Store(nil)
	var limitedFor time.Duration
	for failures, pause := 0, firstRetryPause; ; pause = min(2*pause, maxRetryPause) {
		limited, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the registry sent no complete response within %s", timeout))
		sent := time.Now()
		err := request(limited)
		cancel()
		var failed *Error
		switch {
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case !errors.As(err, &failed) || failed.IsFinal():
			return c.withLoginHint(err)
		case errors.Is(err, http.ErrSchemeMismatch):
			// The server speaks plain HTTP although the URL has https, so neither a retry nor any
			// other request can succeed.
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
		if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			return err
		}
		failedAt := time.Now()
		c.waiting.CompareAndSwap(nil, &failedAt)
		requested, _ := ParseRetryAfter(failed.RetryAfter)
		wait := max(pause, requested)
		if failed.IsLimit() {
			if requested > 0 {
				wait = requested
			}
			limitedFor += wait
			if limitedFor > maxLimitWait || requested > requestTimeout || c.up.IsExhausted() {
				return fmt.Errorf("%w: %w", ErrRateLimited, err)
			}
		} else {
			failures++
			// Further retries after the longest wait would take an hour.
			keepsHanging := failures > 1 && errors.Is(err, errNoResponse) && time.Since(sent) >= MaxHeaderWait
			if failures >= c.attempts || requested > requestTimeout || keepsHanging {
				if c.up.isDown(ctx) {
					return fmt.Errorf("%w: %w", ErrUnavailable, err)
				}
				return err
			}
		}
		if err := sleep.For(ctx, wait); err != nil {
			return err
		}
	}
}

// withLoginHint appends ClientOptions.LoginHint to err if the request was anonymous and the
// registry has refused it with status 401.
func (c *Client) withLoginHint(err error) error {
	var refused *Error
	if !errors.As(err, &refused) || refused.Status != http.StatusUnauthorized || errors.Is(err, errRedirectTarget) ||
		c.hint == "" || strings.Contains(err.Error(), c.hint) || !c.up.isAnonymous() {
		return err
	}
	return fmt.Errorf("%w; %s", err, c.hint)
}
