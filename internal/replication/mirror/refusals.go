package mirror

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// refusalIn returns err as a *remote.Error if upstream has deliberately refused to serve a
// manifest, for example because of a vulnerability policy. Otherwise it returns nil. An expired
// password can cause the same response, but should be treated like an outage. refusalIn therefore
// also checks that upstream still accepts the mirror's login. Harbor's 412 needs no such check,
// because Harbor applies its policies after the authorization.
func (m *Mirror) refusalIn(ctx context.Context, repository string, err error) *remote.Error {
	return m.denialIn(ctx, repository, err).refusal
}

// denial is the meaning of upstream's 403 or 412. At most one field is set.
type denial struct {
	refusal  *remote.Error // see refusalIn
	isHidden bool          // see hidesRepository
}

func (m *Mirror) denialIn(ctx context.Context, repository string, err error) denial {
	failed, isFailure := errors.AsType[*remote.Error](err)
	switch {
	case !isFailure || failed.Refusal == "":
		return denial{}
	case failed.Status == http.StatusPreconditionFailed:
		return denial{refusal: failed}
	case !m.up.AcceptsLogin(ctx, repository):
		return denial{}
	case m.hidesRepository(ctx, repository, failed):
		return denial{isHidden: true}
	}
	return denial{refusal: failed}
}

// hidesRepository reports whether a 403 for a manifest only means that upstream has withdrawn a
// public repository, because it denies the tag list too. A block is always a refusal. So is the
// denial of a repository that has been private, whose owner may have revoked the access.
func (m *Mirror) hidesRepository(ctx context.Context, repository string, failed *remote.Error) bool {
	if errors.Is(failed, images.ErrBlocked) {
		return false
	}
	isListed := m.opt.Private != nil && m.opt.Private(repository)
	if isListed || m.isUnlisted(ctx, repository, m.cache.name(repository)) {
		return false
	}
	return m.up.ForbidsTagList(ctx, repository)
}

// dropRefused removes a tag from the cache after upstream has refused it, and returns the error for
// the client. It also removes the cached image, so that no later pull can get the image: not by
// digest, not from another machine, and not during an outage.
//
// However, the tag may have moved upstream, and the refusal may concern only its new image.
// dropRefused therefore first asks upstream for the cached image by digest. If upstream serves that
// image or answers "not found", the image stays, and only the tag is removed.
func (m *Mirror) dropRefused(ctx context.Context, repository, tag string, cached *images.Manifest, refusal *remote.Error) error {
	m.opt.Logger.Warn("the upstream registry refuses a cached tag; removing it from the cache", "repository", repository, "tag", tag, "error", refusal)
	m.cancelUpdate(repository + ":" + tag)
	if !m.opt.ReadOnly && m.cache.check(ctx) == nil {
		var err error
		if _, upstreamErr := m.up.Manifest(ctx, repository, string(cached.Digest), m.opt.MaxManifest); errors.As(upstreamErr, new(*remote.Error)) {
			err = m.dropImage(ctx, repository, cached, maxNesting)
			m.noteRemoved(ctx, repository, tag, cached.Digest)
		}
		if tagErr := m.cache.deleteTag(ctx, permit.Refusal, repository, tag); !errors.Is(tagErr, images.ErrTagUnknown) {
			err = errors.Join(err, tagErr)
		}
		if err != nil {
			m.opt.Logger.Warn("cannot remove a refused image from the cache", "repository", repository, "tag", tag, "error", err)
		}
	}
	return passOn(refusal)
}

func passOn(refusal *remote.Error) *images.PolicyError {
	_, message, _ := refusal.Failure()
	return &images.PolicyError{Rule: "upstream", Message: message}
}

// guardedTTL is how long a repository stays guarded after upstream has refused one of its
// manifests. In a guarded repository, even pulls of cached images by digest are checked with
// upstream. Elsewhere, such pulls are served without a check.
const guardedTTL = 7 * 24 * time.Hour

// noteRefusal marks a repository if err shows that upstream has refused one of its manifests. Pulls
// of the repository's cached images are then checked with upstream. The mark covers the whole
// repository, because the refusal of a tag does not reveal which digest was refused.
func (m *Mirror) noteRefusal(repository string, err error) {
	if failed, ok := errors.AsType[*remote.Error](err); ok && failed.Refusal != "" {
		m.guarded.Put(repository, struct{}{}, guardedTTL)
	}
}

// checkDigest asks upstream whether a cached image may still be served. It asks only if upstream
// has recently refused some image of the same repository, or is Harbor, which refuses platforms but
// never their index. It fails only if upstream refuses this image or ctx ends, so an outage does
// not block the pull.
func (m *Mirror) checkDigest(ctx context.Context, repository string, cached *images.Manifest) error {
	_, isGuarded := m.guarded.Get(repository)
	mayBeRefused := isGuarded || m.up.IsHarbor()
	if !mayBeRefused || m.cache.isPushed(cached) {
		return nil
	}
	key := repository + "@" + string(cached.Digest)
	if isRecent, _ := m.up.isBackingOff(key); isRecent {
		return nil
	}
	_, err := m.coalesce(ctx, m.knownTagTimeout, "check "+key, func(ctx context.Context) (any, error) {
		d, err := m.up.Resolve(ctx, repository, string(cached.Digest))
		if err == nil && d == "" {
			_, err = m.up.Manifest(ctx, repository, string(cached.Digest), m.opt.MaxManifest)
		}
		refusal := m.refusalIn(ctx, repository, err)
		if refusal == nil {
			return nil, err
		}
		m.noteRefusal(repository, refusal)
		if !m.opt.ReadOnly && m.cache.check(ctx) == nil {
			if err := m.dropWithIndexes(ctx, repository, cached); err != nil {
				m.opt.Logger.Warn("cannot remove a refused image from the cache", "repository", repository, "digest", cached.Digest, "error", err)
			}
			m.noteRemoved(ctx, repository, "", cached.Digest)
		}
		return nil, passOn(refusal)
	})
	if errors.As(err, new(*images.PolicyError)) || ctx.Err() != nil {
		return err
	}
	// The check counts as failed only if err is a *remote.Error. "Not found" is not such an error,
	// so backOff records a success even if upstream has deleted the image.
	failed, _ := errors.AsType[*remote.Error](err)
	m.up.backOff(key, m.opt.CheckInterval, failed)
	return nil
}

// dropWithIndexes deletes a cached image. It first deletes the indexes that list it, which would
// keep it.
func (m *Mirror) dropWithIndexes(ctx context.Context, repository string, image *images.Manifest) error {
	list, err := m.withIndexes(ctx, repository, image.Digest, maxDroppedIndexes)
	if err != nil {
		return err
	}
	for _, d := range slices.Backward(list[1:]) {
		index, err := m.cache.manifest(ctx, repository, d)
		if err == nil {
			err = m.dropImage(ctx, repository, index, 0)
		}
		if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			return err
		}
	}
	return m.dropImage(ctx, repository, image, maxNesting)
}

// maxDroppedIndexes limits the work of one refusal. The next pull continues it.
const maxDroppedIndexes = 100

// dropImage deletes a cached manifest and its tags. For an index, it also deletes the children,
// recursively down to the given depth. It skips a manifest that a client has pushed or that is
// still in use, for example by another index. The children of a skipped index stay too.
func (m *Mirror) dropImage(ctx context.Context, repository string, image *images.Manifest, depth int) error {
	if m.cache.isPushed(image) {
		return nil
	}
	err := m.cache.deleteRefused(ctx, repository, image.Digest)
	if errors.As(err, new(*images.InUseError)) || errors.Is(err, images.ErrManifestUnknown) {
		return nil
	}
	if err != nil {
		return err
	}
	if depth == 0 {
		return nil
	}
	for _, entry := range entriesOf(image) {
		child, err := m.cache.manifest(ctx, repository, entry.digest)
		if err == nil {
			err = m.dropImage(ctx, repository, child, depth-1)
		}
		if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			return err
		}
	}
	return nil
}
