package copier

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// client sends a caller's requests to the registry API within the process.
type client struct {
	handler http.Handler
	prefix  string
	caller  *http.Request
}

// checkPush fails if the caller cannot push to a repository. Starting an upload stores nothing.
func (c client) checkPush(ctx context.Context, repository string) error {
	_, err := c.send(ctx, http.MethodPost, repository, "/blobs/uploads/", http.Header{}, nil)
	return err
}

// pull reads a manifest. A preview does not count as a use of the image.
func (c client) pull(ctx context.Context, repository, reference string, isPreview bool) (*images.Manifest, error) {
	header := http.Header{"Accept": {"*/*"}}
	if isPreview {
		header.Set(scans.Header, "1")
	}
	r, err := c.send(ctx, http.MethodGet, repository, "/manifests/"+reference, header, nil)
	if err != nil {
		return nil, err
	}
	m := &images.Manifest{Content: r.body.Bytes()}
	m.Digest = digest.Digest(r.header.Get("Docker-Content-Digest"))
	m.MediaType = r.header.Get("Content-Type")
	return m, nil
}

// mount links a blob to a repository, and reports whether the source has it.
func (c client) mount(ctx context.Context, repository, from string, d digest.Digest) (bool, error) {
	query := url.Values{"mount": {string(d)}, "from": {from}}
	r, err := c.send(ctx, http.MethodPost, repository, "/blobs/uploads/?"+query.Encode(), http.Header{}, nil)
	return err == nil && r.status == http.StatusCreated, err
}

// push writes a manifest.
func (c client) push(ctx context.Context, repository string, p push) error {
	m := p.manifest
	header := http.Header{"Content-Type": {m.MediaType}}
	reference := cmp.Or(p.tag, string(m.Digest))
	switch {
	case p.tag != "" && m.Digest.Algorithm() != digest.SHA256:
		// A push to the tag would change the digest. This form cannot have a condition on the tag.
		reference = string(m.Digest) + "?tag=" + p.tag
	case p.previous == nil:
	case *p.previous == "":
		header.Set("If-None-Match", "*")
	default:
		header.Set("If-Match", strconv.Quote(string(*p.previous)))
	}
	_, err := c.send(ctx, http.MethodPut, repository, "/manifests/"+reference, header, m.Content)
	return err
}

// send performs a request. An error response becomes an *Error that names the repository.
func (c client) send(ctx context.Context, method, repository, path string, header http.Header, body []byte) (*response, error) {
	request, err := api.NewRequestFor(ctx, c.caller, method, c.prefix, repository+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	maps.Copy(request.Header, header)
	r := &response{header: http.Header{}}
	c.handler.ServeHTTP(r, request)
	if r.status < http.StatusMultipleChoices {
		return r, nil
	}
	message := api.ErrorMessage(r.body.Bytes())
	if message == "" {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%s %s: unexpected status %d", method, request.URL.Path, r.status))
	}
	if !strings.HasPrefix(message, repository) {
		message = repository + ": " + message
	}
	return nil, &Error{Status: r.status, Message: message}
}

func isNotFound(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && refusal.Status == http.StatusNotFound
}

// response is an http.ResponseWriter in memory. The API limits the size of a manifest.
type response struct {
	status int
	header http.Header
	body   bytes.Buffer
}

func (r *response) Header() http.Header         { return r.header }
func (r *response) WriteHeader(status int)      { r.status = status }
func (r *response) Write(p []byte) (int, error) { return r.body.Write(p) }
