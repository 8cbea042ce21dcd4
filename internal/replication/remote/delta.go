package remote

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// minDeltaSpeed is how many bytes of both layers a source must process per second. A slow
// processor handles about twenty times as many.
const minDeltaSpeed = 1 << 20

// Delta requests a layer from an elliptics-registry as its differences from base, in the format of
// package delta. It neither retries nor waits for a rate limit, because the caller can download the
// layer instead.
//
// The source sends little while it computes, so at first, any byte prevents a stall. After a
// deadline that grows with the layers' sizes, the response must be as fast as one of Blob.
func (c *Client) Delta(ctx context.Context, repository string, base, layer images.Reference) (io.ReadCloser, error) {
	name := c.up.wireName(repository)
	target := c.up.URL.JoinPath("v2", name, "_elliptics/follow/delta", base.Digest.String(), layer.Digest.String())
	content, err := c.up.openBlob(ctx, layer.Digest, 0, 0, func(ctx context.Context, header http.Header) (*http.Response, error) {
		// Unlike send, sendNow does not pause other requests if this one is refused.
		return c.up.sendNow(ctx, http.MethodGet, name, target, header)
	})
	if err != nil {
		return nil, err
	}
	if content.response.Header.Get("Content-Type") != delta.MediaType {
		_ = content.Close()
		return nil, c.up.Failed(errors.New("it has sent something other than a delta"))
	}
	computation := time.Duration((base.Size+layer.Size)/minDeltaSpeed) * time.Second
	return c.up.link.track(&deltaBody{body: content, deadline: time.Now().Add(c.up.StallTimeout + computation)}), nil
}

// deltaBody is a body that has no minimum speed before the deadline.
type deltaBody struct {
	*body
	deadline time.Time
}

func (d *deltaBody) Read(p []byte) (int, error) {
	if time.Now().Before(d.deadline) {
		d.waited = 0
	}
	return d.body.Read(p)
}
