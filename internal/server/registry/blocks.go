package registry

import (
	"context"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// watchBlocks also works on a member that serves pulls without a quorum.
func (h *Registry) watchBlocks() (stop func()) {
	return h.Images.WatchBlocks(func(ctx context.Context) context.Context { return ready.TolerateStale(ctx, &h.Settings.Storage) })
}

// refuseBlocked precedes the pull rules in next, because a block exempts no client.
func (h *Registry) refuseBlocked(next func(*http.Request, api.Pull) error) func(*http.Request, api.Pull) error {
	return func(r *http.Request, p api.Pull) error {
		block := h.Images.Blocklist(r.Context()).Of(p.Manifest)
		if block == nil {
			return next(r, p)
		}
		// Log the refusal, because containerd does not show the response's message to its user.
		h.log.Warn("a block has refused a pull", "block", block.Image, "repository", p.Repository, "tag", p.Tag, "digest", p.Manifest.Digest, "user", p.Grant.User)
		mayPush := (p.Grant.Pusher || h.Authorizer == nil) && !h.isMirrored(p.Repository)
		if mayPush && r.Method == http.MethodHead && p.Tag != "" {
			return hiddenTag{block.Refusal()}
		}
		return block.Refusal()
	}
}

// hiddenTag is a refusal with status 404. BuildKit and containerd request a tag before they push to
// it, and give up after a 403, so they could never replace a blocked image.
type hiddenTag struct{ error }

func (e hiddenTag) Unwrap() []error { return []error{e.error, images.ErrTagUnknown} }
