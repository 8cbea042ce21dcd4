package apiclient

import (
	"context"

	"github.com/opencontainers/go-digest"
)

// TaggedDigest returns the digest that a tag points to, even if a pull rule refuses the image.
func (c *Client) TaggedDigest(ctx context.Context, repository, tag string) (digest.Digest, error) {
	var image struct{ Digest digest.Digest }
	err := c.call(ctx, "image/"+repository+":"+tag, nil, nil, &image)
	return image.Digest, err
}
