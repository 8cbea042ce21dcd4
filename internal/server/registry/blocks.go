package registry

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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
	block, err := h.judgeFor(l, place, p).OfManifest(r.Context(), place, p.Manifest)
	if err != nil {
		return h.unjudged(r.Context(), p, err)
	}
	if block == nil {
		return nil
	}
	// Log the refusal, because containerd does not show the response's message to its user.
	h.log.Warn("a block has refused a pull", "block", block.Image, "repository", p.Repository, "tag", p.Tag, "digest", p.Manifest.Digest, "user", p.Grant.User)
	mayPush := (p.Grant.Pusher || h.Authorizer == nil) && !place.IsCached
	if mayPush && r.Method == http.MethodHead && p.Tag != "" {
		return hiddenManifest{block.Refusal()}
	}
	return block.Refusal()
}

// checkLayer implements api.Options.CheckBlob.
func (h *Registry) checkLayer(ctx context.Context, repository string, d digest.Digest) error {
	if block := h.Images.Denylist(ctx).OfLayer(denylist.Place{Repository: h.storedName(repository)}, d); block != nil {
		return block.LayerRefusal()
	}
	return nil
}

// judgeFor returns the judge of a pull. In the cache, it fetches an image's configuration, which
// the client has not requested yet. It fetches nothing for the platforms of an index.
func (h *Registry) judgeFor(l *denylist.List, place denylist.Place, p api.Pull) denylist.Judge {
	if !place.IsCached || db.IsIndex(p.Manifest.MediaType) {
		return h.Images.Judge(l)
	}
	return h.Images.JudgeFetching(l, func(ctx context.Context, _ string, config v1.Descriptor) (*images.Blob, error) {
		request := images.BlobRequest{Repository: p.Repository, Digest: config.Digest, WillRead: config.Size <= images.MaxConfigBytes}
		blob, err := h.served.RequestBlob(ctx, request)
		if errors.Is(err, images.ErrDenied) { // The client cannot get the configuration either.
			return nil, images.ErrBlobUnknown
		}
		return blob, err
	})
}

// unjudged returns the answer to a pull whose image cannot be compared with the blocks right now.
func (h *Registry) unjudged(ctx context.Context, p api.Pull, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	h.log.Warn("cannot check whether an image is blocked", "repository", p.Repository, "digest", p.Manifest.Digest, "error", err)
	return api.Unavailable("cannot check whether the image is blocked: "+cmp.Or(unavailable(err), "its configuration cannot be read at the moment"), nil)
}

// placeOf takes a repository's name in a request.
func (h *Registry) placeOf(repository, tag string) denylist.Place {
	return denylist.Place{Repository: h.storedName(repository), Tag: tag, IsCached: h.isMirrored(repository)}
}

// hiddenManifest is a refusal with status 404. BuildKit and containerd request a manifest before
// they push it, and give up after a 403, so they could never replace a refused image.
type hiddenManifest struct{ error }

func (e hiddenManifest) Unwrap() []error { return []error{e.error, images.ErrManifestUnknown} }

// followable tells the Store which repositories are cached, where further entries apply.
type followable struct {
	*images.Store
	registry *Registry
}

func (f followable) BlocksForFollower(ctx context.Context, p denylist.Place, asked []string) (*images.SourceBlocks, error) {
	return f.Store.BlocksForFollower(ctx, f.registry.placeOf(p.Repository, ""), asked)
}
