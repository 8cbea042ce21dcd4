package remote

import (
	"context"
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// CountPull makes an elliptics-registry count a manifest as pulled, even if this client is its
// follower. It sends an ordinary HEAD request.
func (c *Client) CountPull(ctx context.Context, repository string, d digest.Digest) error {
	header := http.Header{"Accept": ManifestTypes, images.FollowerHeader: nil}
	return c.call(ctx, requestTimeout, func(ctx context.Context) error {
		resp, err := c.up.do(ctx, http.MethodHead, repository, "manifests/"+string(d), nil, header)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	})
}
