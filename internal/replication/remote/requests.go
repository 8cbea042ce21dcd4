package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// isInconclusive reports whether a GET might still succeed after a HEAD has failed with this error.
// Some registries and object stores refuse HEAD, and some caches respond to HEAD with 404 for
// content that they have not fetched yet.
func isInconclusive(err error) bool {
	var refused *Error
	return errors.Is(err, ErrNotFound) || errors.As(err, &refused) && refused.Status != 0 && refused.Status != http.StatusTooManyRequests
}

// Resolve returns the digest of a tag, or "" if a HEAD request does not reveal the digest.
func (u *Endpoint) Resolve(ctx context.Context, repository, tag string) (digest.Digest, error) {
	resp, err := u.do(ctx, http.MethodHead, repository, "manifests/"+tag, nil, http.Header{"Accept": ManifestTypes})
	if isInconclusive(err) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	d := digest.Digest(resp.Header.Get("Docker-Content-Digest"))
	if d.Validate() != nil {
		return "", nil
	}
	return d, nil
}

// AcceptsLogin reports whether the registry accepts the login that is used for a repository, by
// requesting the base path of the API. A 404 counts as acceptance, because proxies may hide that
// path.
func (u *Endpoint) AcceptsLogin(ctx context.Context, repository string) bool {
	resp, err := u.send(ctx, http.MethodGet, u.wireName(repository), u.URL.JoinPath("v2/"), nil)
	if err == nil {
		resp.Body.Close()
	}
	return err == nil || errors.Is(err, ErrNotFound)
}

// ForbidsTagList reports whether the registry answers a request for a repository's tags with 403.
func (u *Endpoint) ForbidsTagList(ctx context.Context, repository string) bool {
	resp, err := u.do(ctx, http.MethodGet, repository, "tags/list", nil, http.Header{"Accept": {"application/json"}})
	if err == nil {
		resp.Body.Close()
	}
	failed, isFailure := errors.AsType[*Error](err)
	return isFailure && failed.Status == http.StatusForbidden
}

// CheckLogin logs in at the base path of the API, as "docker login" does. Unlike AcceptsLogin, it
// succeeds only if the registry has asked for the credentials and accepted them.
func (u *Endpoint) CheckLogin(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.URL.JoinPath("v2/").String(), nil)
	if err != nil {
		return err
	}
	client, err := u.authorized(ctx, false)
	if err != nil {
		return err
	}
	if u.isAnonymous() {
		return u.Failed(errors.New("the credentials are empty"))
	}
	resp, err := u.try(client, req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.Request.Header.Get("Authorization") == "" {
		return u.Failed(errors.New("it does not ask for a login"))
	}
	return nil
}

// Ping requests the base path of the API without a login. It fails unless a registry answers, and
// either needs no login or offers one that this Endpoint can try.
func (u *Endpoint) Ping(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.URL.JoinPath("v2/").String(), nil)
	if err != nil {
		return err
	}
	resp, err := u.http.Do(req)
	if err != nil {
		return u.Failed(err)
	}
	defer resp.Body.Close()
	if isWebPage(resp) && resp.Header.Get("Docker-Distribution-Api-Version") == "" {
		return u.sentInstead("a web page instead of the registry API")
	}
	scheme, _, _ := strings.Cut(resp.Header.Get("Www-Authenticate"), " ")
	canLogIn := strings.EqualFold(scheme, "Bearer") || scheme != "" && u.credentials != nil
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusUnauthorized && canLogIn {
		return nil
	}
	return u.refused(resp)
}

// Manifest reads a manifest of at most limit bytes by its tag or its digest. It verifies the
// content against the requested digest or, for a tag, against the digest that upstream states, if
// any.
func (u *Endpoint) Manifest(ctx context.Context, repository, reference string, limit int64) (*images.Manifest, error) {
	resp, err := u.do(ctx, http.MethodGet, repository, "manifests/"+reference, nil, http.Header{"Accept": ManifestTypes})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err != nil {
		return nil, u.Failed(err)
	}
	wrong := func(sent string) (*images.Manifest, error) {
		return nil, &Error{Upstream: u.URL.Host, Sent: sent, Err: fmt.Errorf("%s@%s: it sent %s", repository, reference, sent)}
	}
	if int64(len(content)) > limit {
		sent := fmt.Sprintf("a manifest larger than %d bytes", limit)
		return nil, &Error{Upstream: u.URL.Host, Sent: sent, Err: fmt.Errorf("%s@%s: %w: it sent %s", repository, reference, images.ErrTooLarge, sent)}
	}
	d := digest.Digest(reference)
	if d.Validate() != nil {
		d = digest.Digest(resp.Header.Get("Docker-Content-Digest"))
	}
	switch {
	case schemaVersion(content) < 1 && (d == "" || d.Validate() != nil || d.Algorithm().FromBytes(content) != d):
		return wrong(describeContent(content, "a manifest"))
	case d == "":
		d = digest.FromBytes(content)
	case d.Validate() != nil:
		return wrong(fmt.Sprintf("a manifest with the invalid digest %q", u.redact(string(d), resp.Request.Header)))
	case d.Algorithm().FromBytes(content) != d && schemaVersion(content) == 1:
		// The manifest is not damaged: the digest of a schema 1 manifest excludes its embedded
		// signature, which explains the mismatch. Report the unsupported format instead.
		return wrong("a schema 1 manifest, which is not supported; push the image again with a current client")
	case d.Algorithm().FromBytes(content) != d:
		return wrong("a manifest that does not match its digest")
	}
	return &images.Manifest{Digest: d, MediaType: resp.Header.Get("Content-Type"), Size: int64(len(content)), Content: content}, nil
}

// schemaVersion returns the schemaVersion field of a manifest, which all manifest formats have. It
// returns 0 if the content is not a manifest.
func schemaVersion(content []byte) int {
	var m struct {
		SchemaVersion int `json:"schemaVersion"`
	}
	if json.Unmarshal(content, &m) != nil {
		return 0
	}
	return m.SchemaVersion
}

// Head returns the size of a blob in bytes, or -1 if the response to a HEAD does not state it.
func (u *Endpoint) Head(ctx context.Context, repository string, d digest.Digest) (int64, error) {
	content, err := u.openBlob(ctx, d, 0, 0, func(ctx context.Context, _ http.Header) (*http.Response, error) {
		return u.do(ctx, http.MethodHead, repository, "blobs/"+d.String(), nil, nil)
	})
	if err != nil {
		return 0, err
	}
	defer content.Close()
	size := content.response.ContentLength
	isWronglyEmpty := size == 0 && d != d.Algorithm().FromBytes(nil)
	if isWronglyEmpty || isWebPage(content.response) {
		return -1, nil
	}
	return size, nil
}

// Size is like Head, but sends a GET if the HEAD is inconclusive.
func (u *Endpoint) Size(ctx context.Context, repository string, d digest.Digest) (int64, error) {
	size, err := u.Head(ctx, repository, d)
	if err == nil && size >= 0 {
		return size, nil
	}
	if err != nil && !isInconclusive(err) {
		return 0, err
	}
	// Request only the first byte. If upstream ignores the range, the body is not read.
	source := blobSource{up: u, repository: repository, digest: d}
	content, err := source.open(ctx, 0, 1)
	// If even the first byte is out of range, the blob may be empty. Report its size as unknown.
	if refused, ok := errors.AsType[*Error](err); ok && refused.Status == http.StatusRequestedRangeNotSatisfiable {
		return -1, nil
	}
	if err != nil {
		return 0, err
	}
	defer content.Close()
	if !content.isPartial() {
		return content.response.ContentLength, nil
	}
	_, total, _ := strings.Cut(content.response.Header.Get("Content-Range"), "/")
	if size, err := strconv.ParseInt(total, 10, 64); err == nil && size > 0 {
		return size, nil
	}
	return -1, nil
}

// Blob reads a blob starting at offset. If length is positive, it requests only that many bytes,
// although upstream may send more. The reader fails if upstream stalls.
func (u *Endpoint) Blob(ctx context.Context, repository string, d digest.Digest, offset, length int64) (io.ReadCloser, error) {
	source := blobSource{up: u, repository: repository, digest: d}
	content, err := source.open(ctx, offset, length)
	if err != nil {
		return nil, err
	}
	return u.link.track(content), nil
}

// openBlob is like Blob, but calls get to send the request.
func (u *Endpoint) openBlob(ctx context.Context, d digest.Digest, offset, length int64, get func(context.Context, http.Header) (*http.Response, error)) (*body, error) {
	header := http.Header{}
	switch {
	case length > 0:
		header.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	case offset > 0:
		header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	b, err := u.requestBlob(ctx, func(ctx context.Context) (*http.Response, error) { return get(ctx, header) })
	if err != nil {
		return nil, err
	}
	skip := offset
	if b.isPartial() {
		if !strings.HasPrefix(b.response.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)) {
			_ = b.Close()
			return nil, &Error{Upstream: u.URL.Host, Sent: "another part of the blob than requested", Err: fmt.Errorf("%s: the response has a different range than requested", d)}
		}
		skip = 0
	}
	// If upstream has ignored the range and sends the whole blob, discard the bytes before offset.
	if _, err := io.CopyN(io.Discard, b, skip); err != nil {
		_ = b.Close()
		if errors.Is(err, io.EOF) {
			err = u.Failed(io.ErrUnexpectedEOF)
		}
		return nil, err
	}
	return b, nil
}

// body is a response body that detects stalls. All its errors except io.EOF have the type *Error.
type body struct {
	ctx      context.Context
	response *http.Response
	stop     context.CancelCauseFunc
	timer    *time.Timer // cancels the request if a Read stalls; stopped between Reads
	up       *Endpoint
	// The fields waited and received detect a transfer that is too slow. waited is the time spent
	// waiting for data, and received is the number of bytes that have arrived in that time. Both
	// are reset when received reaches Endpoint.minProgress. The transfer fails if waited reaches
	// Endpoint.StallTimeout first.
	waited   time.Duration
	received int
}

// newBody wraps the response to a request with the context ctx, which stop cancels.
func (u *Endpoint) newBody(ctx context.Context, stop context.CancelCauseFunc, resp *http.Response) *body {
	b := &body{ctx: ctx, response: resp, stop: stop, up: u}
	b.timer = time.AfterFunc(u.StallTimeout, func() { stop(fmt.Errorf("the transfer has stalled for %s", u.StallTimeout)) })
	b.timer.Stop()
	return b
}

func (b *body) isPartial() bool { return b.response.StatusCode == http.StatusPartialContent }

func (b *body) Read(p []byte) (int, error) {
	began := time.Now()
	b.timer.Reset(b.up.StallTimeout - b.waited)
	n, err := b.response.Body.Read(p)
	b.timer.Stop()
	b.waited += time.Since(began)
	b.up.link.received.Add(int64(n))
	b.received += n
	if b.received >= b.up.minProgress {
		b.waited, b.received = 0, 0
	}
	if err != nil && !errors.Is(err, io.EOF) {
		if b.ctx.Err() != nil {
			err = context.Cause(b.ctx)
		}
		err = b.up.Failed(err)
		if isBreak(err) {
			b.up.link.changes.Add(1)
		}
	}
	return n, err
}

func (b *body) Close() error {
	b.timer.Stop()
	b.stop(context.Canceled)
	return b.response.Body.Close()
}
