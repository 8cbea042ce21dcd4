package copier

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// These are the limits of one copy, including its platforms and attachments.
const (
	Timeout      = 5 * time.Minute
	maxManifests = 1000
	maxBytes     = 16 << 20 // of all manifests, which the plan keeps in memory
)

// Copier copies images. It is safe for concurrent use.
type Copier struct {
	API       http.Handler // serves /v2/, behind the same checks as for clients
	Prefix    string       // the path before /v2/, such as "/registry/", or ""
	Images    *images.Store
	PullRules *pullrules.Checker
}

// Request describes one copy.
type Request struct {
	// Source has a tag or a complete digest. If it has both, the digest selects the image.
	Source images.ImageRef
	// Destination has no digest. Without a tag, the copy gets none.
	Destination images.ImageRef
	// Replaces, if not nil, is the only other image from which the destination's tag may move, or
	// "" if it may not move.
	Replaces *digest.Digest
	DryRun   bool
}

// Error is a refusal or a failure whose message is meant for the caller.
type Error struct {
	Status  int // as the registry API would respond
	Message string
}

func (e *Error) Error() string { return e.Message }

func errorf(status int, format string, args ...any) error {
	return &Error{Status: status, Message: fmt.Sprintf(format, args...)}
}

// Copy copies an image for the sender of the request caller. With authentication, that request's
// context must come from access.WithIdentity.
//
// The error is an *images.PolicyError if the destination's tag is immutable and has another image.
// The API has then not seen the push, so the caller audits it. Any other error is an *Error, or a
// failure of the storage.
func (c *Copier) Copy(caller *http.Request, request Request) (ops.Copied, error) {
	ctx, cancel := context.WithTimeout(caller.Context(), Timeout)
	defer cancel()
	p := &plan{
		Request: request, store: c.Images, seen: make(map[digest.Digest]bool),
		api: client{handler: c.API, prefix: c.Prefix, caller: caller},
	}
	err := p.prepare(ctx)
	if err == nil && !request.DryRun {
		err = p.execute(ctx)
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = errorf(http.StatusServiceUnavailable, "the copy did not finish within %v; repeat it", Timeout)
	}
	if err != nil {
		return ops.Copied{}, err
	}
	if !request.DryRun {
		p.result.Refused = c.whyRefused(ctx, request.Destination, p.root)
	}
	return p.result, nil
}

// whyRefused returns why a client without exemptions cannot pull an image, or "".
func (c *Copier) whyRefused(ctx context.Context, image images.ImageRef, m *images.Manifest) string {
	violations := c.PullRules.Check(ctx, pullrules.Pull{Repository: image.Repository, Tag: image.Tag, Manifest: m})
	i := slices.IndexFunc(violations, pullrules.Violation.Blocks)
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("the pull rule %q does not serve the copy: %s", violations[i].Rule, violations[i].Reason)
}
