package remote

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ErrNoUntaggedList means that a registry has no request that lists untagged images.
var ErrNoUntaggedList = errors.New("the registry cannot list untagged images")

// Untagged returns the images of a repository that have no tag, and are not part of another image.
// It fails with ErrNoUntaggedList unless the registry is Harbor or another elliptics-registry.
func (c *Client) Untagged(ctx context.Context, repository string) ([]digest.Digest, error) {
	if err := images.CheckRepository(repository); err != nil {
		return nil, err
	}
	if project, name, nested := strings.Cut(repository, "/"); nested {
		harbor, err := c.isHarbor(ctx)
		if err != nil {
			return nil, err
		}
		if harbor {
			return c.harborUntagged(ctx, project, name)
		}
	}
	if c.hasInventory.Load() == nil { // PushTimes finds out whether this is an elliptics-registry.
		if _, err := c.PushTimes(ctx, repository); err != nil && !isPeculiar(ctx, err) {
			return nil, err
		}
	}
	if known := c.hasInventory.Load(); known == nil || !*known {
		return nil, ErrNoUntaggedList
	}
	return c.ellipticsUntagged(ctx, repository)
}

// isPeculiar reports whether an error affects only one request. Some registries respond to every
// unknown path with a server error.
func isPeculiar(ctx context.Context, err error) bool {
	return ctx.Err() == nil && !errors.Is(err, ErrUnavailable)
}

func (c *Client) ellipticsUntagged(ctx context.Context, repository string) (digests []digest.Digest, _ error) {
	for page := 1; page <= maxPages && len(digests) <= maxNames; page++ {
		query := url.Values{"page": {strconv.Itoa(page)}, "n": {"1000"}}
		content, err := c.GetWithPassword(ctx, "ui/untagged/"+c.up.Name(repository), query, maxInventory)
		if err != nil {
			return nil, err
		}
		var list struct {
			Images []struct{ Digest digest.Digest }
			Next   string
		}
		if jsonlimit.Unmarshal(content, &list, maxNames) != nil || list.Images == nil {
			return nil, &Error{Upstream: c.up.URL.Host, Sent: describeContent(content, "a list"), Err: fmt.Errorf("page %d of the untagged images is not a valid list", page)}
		}
		for _, image := range list.Images {
			if images.CheckDigest(image.Digest) == nil {
				digests = append(digests, image.Digest)
			}
		}
		if list.Next == "" {
			return digests, nil
		}
	}
	return nil, &Error{Upstream: c.up.URL.Host, Sent: "too long a list", Err: errors.New("the list of untagged images does not end")}
}
