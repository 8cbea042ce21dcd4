package apiclient

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
)

// Exceptions lists the approved exceptions to pull rules that the user may see.
func (c *Client) Exceptions(ctx context.Context) (*exceptions.ExceptionList, error) {
	result := new(exceptions.ExceptionList)
	return result, c.callWith(ctx, "exceptions", nil, result)
}

// AddException approves an exception to a pull rule. The registry sets its ID, approver, and times.
func (c *Client) AddException(ctx context.Context, e exceptions.Exception, lifetime time.Duration) (*exceptions.Exception, error) {
	request := map[string]any{"rule": e.Rule, "repository": e.Repository, "target": e.Target, "reason": e.Reason, "expires": lifetime.String()}
	result := new(exceptions.Exception)
	return result, c.callWith(ctx, "exceptions/add", request, result)
}

// WithdrawException ends the exception with the given ID, and returns it.
func (c *Client) WithdrawException(ctx context.Context, id string) (*exceptions.Exception, error) {
	result := new(exceptions.Exception)
	return result, c.callWith(ctx, "exceptions/withdraw", map[string]any{"id": id}, result)
}

// TaggedDigest returns the digest that a tag points to, even if a pull rule refuses the image.
func (c *Client) TaggedDigest(ctx context.Context, repository, tag string) (digest.Digest, error) {
	var image struct{ Digest digest.Digest }
	err := c.call(ctx, "image/"+repository+":"+tag, nil, nil, &image)
	return image.Digest, err
}
