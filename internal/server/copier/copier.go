package copier

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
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
	// TagChanged, if not nil, is the last change of the destination's tag that the caller has seen.
	// After any later change, the copy does not set the tag.
	TagChanged *time.Time
	// IfAccepted sets the tag only if the verdict accepts the copy.
	IfAccepted bool
	DryRun     bool
}

// Error is a refusal or a failure whose message is meant for the caller.
type Error struct {
	Status  int // as the registry API would respond
	Message string
	cause   error
}

func (e *Error) Error() string { return e.Message }
func (e *Error) Unwrap() error { return e.cause }

func errorf(status int, format string, args ...any) error {
	return &Error{Status: status, Message: fmt.Sprintf(format, args...)}
}

// Copy copies an image for the sender of the request caller. With authentication, that request's
// context must come from access.WithIdentity.
//
// The error is an *images.PolicyError if the destination's tag is immutable and has another image,
// or if the copy exceeds a quota. The API has then not seen the push, so the caller audits it. Any
// other error is an *Error, or a failure of the storage.
func (c *Copier) Copy(caller *http.Request, request Request) (ops.Copied, error) {
	ctx, cancel := context.WithTimeout(caller.Context(), Timeout)
	defer cancel()
	if x := observe.ExchangeOf(caller); x != nil {
		x.CopySource = request.Source.Repository
	}
	p := c.newPlan(caller, request)
	err := p.run(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = errorf(http.StatusServiceUnavailable, "the copy did not finish within %v; repeat it", Timeout)
	}
	if err != nil {
		return ops.Copied{}, err
	}
	return p.result, nil
}

func (c *Copier) newPlan(caller *http.Request, request Request) *plan {
	to := request.Destination
	return &plan{
		Request: request, store: c.Images, rules: c.PullRules, seen: make(map[digest.Digest]bool),
		api: client{handler: c.API, prefix: c.Prefix, caller: caller},
		result: ops.Copied{
			Repository: to.Repository, Tag: to.Tag, Digest: request.Source.Digest, PullRules: c.EnforcedRules(to.Repository), DryRun: request.DryRun,
		},
	}
}

// run performs the steps of a copy.
func (p *plan) run(ctx context.Context) error {
	if err := p.api.checkPush(ctx, p.Destination.Repository); err != nil {
		return err
	}
	isWaiting, err := p.isStillWaiting(ctx)
	if err != nil {
		return err
	}
	if isWaiting {
		return nil
	}
	if err := p.prepare(ctx); err != nil {
		return err
	}
	if p.result.Unchanged, err = p.changesNothing(ctx); err != nil {
		return err
	}
	err = p.checkQuota(ctx)
	if refusal, ok := errors.AsType[*images.PolicyError](err); ok && p.DryRun {
		p.result.OverQuota = refusal.Message
		return nil
	}
	if err != nil {
		return err
	}
	if p.DryRun {
		return nil
	}
	if p.IfAccepted {
		return p.promote(ctx)
	}
	if err := p.execute(ctx, p.pushes); err != nil {
		return err
	}
	if err := p.judge(ctx); err != nil { // The tag is set, so the copy has succeeded.
		p.result.Refused = "the pull rules could not be checked, because the copy could not be read"
	}
	return nil
}

// promote writes everything but the requested tag, and sets that if the verdict accepts the copy.
func (p *plan) promote(ctx context.Context) error {
	tagAt := len(p.pushes)
	if p.Destination.Tag != "" {
		tagAt--
	}
	if err := p.execute(ctx, p.pushes[:tagAt]); err != nil {
		return err
	}
	if err := p.judge(ctx); err != nil {
		return err
	}
	if p.result.Waiting != "" {
		return nil
	}
	if err := p.warnOfUncheckedSeverity(ctx); err != nil {
		return err
	}
	return p.execute(ctx, p.pushes[tagAt:])
}
