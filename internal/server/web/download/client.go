package download

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// client reads one repository through the registry API, with the caller's login.
type client struct {
	*Downloader
	caller     *http.Request
	identity   access.Identity
	repository string
}

func (c client) pullManifest(ctx context.Context, reference string) (*images.Manifest, error) {
	var content bytes.Buffer
	header, err := c.send(ctx, http.MethodGet, "/manifests/"+reference, &content)
	if err != nil {
		return nil, err
	}
	m := &images.Manifest{Content: content.Bytes()}
	m.Digest = digest.Digest(header.Get("Docker-Content-Digest"))
	m.MediaType = header.Get("Content-Type")
	return m, nil
}

// checkBlob fails unless a blob exists, and has the size that the manifest states.
func (c client) checkBlob(ctx context.Context, blob v1.Descriptor) error {
	header, err := c.send(ctx, http.MethodHead, "/blobs/"+string(blob.Digest), io.Discard)
	if err != nil {
		return err
	}
	if header.Get("Content-Length") != strconv.FormatInt(blob.Size, 10) {
		return route.NewProblem(http.StatusConflict, fmt.Sprintf("The manifest has the wrong size for the blob %s. Push the image again.", blob.Digest))
	}
	return nil
}

func (c client) copyBlob(ctx context.Context, to io.Writer, blob v1.Descriptor) error {
	_, err := c.send(ctx, http.MethodGet, "/blobs/"+string(blob.Digest), to)
	return err
}

// send performs a request, and passes the body of a successful response to body. An error response
// becomes a *route.Problem.
func (c client) send(ctx context.Context, method, path string, body io.Writer) (http.Header, error) {
	request, err := api.NewRequestFor(access.WithIdentity(ctx, c.identity), c.caller, method, c.Prefix, c.repository+path, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "*/*")
	if c.caller.Method == http.MethodHead {
		request.Header.Set(scans.Header, "1") // Nothing is downloaded, so no pull may be counted.
	}
	r := &response{header: http.Header{}, body: body}
	c.API.ServeHTTP(r, request)
	if err := cmp.Or(r.err, ctx.Err()); err != nil {
		return nil, err
	}
	if r.status == http.StatusOK {
		return r.header, nil
	}
	// The response to a HEAD has no message.
	reason := cmp.Or(api.ErrorMessage(r.failure.Bytes()), c.repository+path+": "+http.StatusText(r.status))
	return nil, route.NewProblem(r.status, "The image cannot be pulled: "+reason+".")
}

// response is an http.ResponseWriter that streams the body of a successful response, and keeps any
// other body.
type response struct {
	header  http.Header
	status  int
	body    io.Writer
	err     error // from body
	failure bytes.Buffer
}

func (r *response) Header() http.Header    { return r.header }
func (r *response) WriteHeader(status int) { r.status = status }

func (r *response) Write(p []byte) (n int, _ error) {
	if r.status != http.StatusOK {
		return r.failure.Write(p)
	}
	n, r.err = r.body.Write(p)
	return n, r.err
}
