package registry

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// watchDenylist also works on a member that serves pulls without a quorum.
func (h *Registry) watchDenylist() (stop func()) {
	return h.Images.WatchDenylist(func(ctx context.Context) context.Context { return ready.TolerateStale(ctx, &h.Settings.Storage) })
}

// manifestChecks returns the callback api.Options.CheckPull. It lists the checks of a manifest in
// their order, and the first refusal wins.
func (h *Registry) manifestChecks(log *slog.Logger) func(*http.Request, api.Pull) error {
	checks := []func(*http.Request, api.Pull) error{
		h.checkDenylist,  // exempts no client
		h.checkPull(log), // the pull rules, which may ask for a login or hold the pull
	}
	return func(r *http.Request, p api.Pull) error {
		for _, check := range checks {
			if err := check(r, p); err != nil {
				return err
			}
		}
		return nil
	}
}

func (h *Registry) checkDenylist(r *http.Request, p api.Pull) error {
	l := h.Images.Denylist(r.Context())
	if l.IsEmpty() {
		return nil
	}
	place := h.placeOf(p.Repository, p.Tag)
	block := l.OfManifest(place, p.Manifest)
	if block == nil {
		return nil
	}
	// Log the refusal, because containerd does not show the response's message to its user.
	h.log.Warn("a block has refused a pull", "block", block.Image, "repository", p.Repository, "tag", p.Tag, "digest", p.Manifest.Digest, "user", p.Grant.User)
	mayPush := (p.Grant.Pusher || h.Authorizer == nil) && !place.IsCached
	if mayPush && r.Method == http.MethodHead && p.Tag != "" {
		return hiddenTag{block.Refusal()}
	}
	return block.Refusal()
}

// placeOf takes a repository's name in a request.
func (h *Registry) placeOf(repository, tag string) denylist.Place {
	return denylist.Place{Repository: h.storedName(repository), Tag: tag, IsCached: h.isMirrored(repository)}
}

// hiddenTag is a refusal with status 404. BuildKit and containerd request a tag before they push to
// it, and give up after a 403, so they could never replace a blocked image.
type hiddenTag struct{ error }

func (e hiddenTag) Unwrap() []error { return []error{e.error, images.ErrTagUnknown} }

// followable tells the Store which repositories are cached, where further entries apply.
type followable struct {
	*images.Store
	registry *Registry
}

func (f followable) BlocksForFollower(ctx context.Context, p denylist.Place, asked []string) (*images.SourceBlocks, error) {
	return f.Store.BlocksForFollower(ctx, f.registry.placeOf(p.Repository, ""), asked)
}
