package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// maxClockSkew is how far the clocks of registries may differ. If a delayed tag seems to have moved
// more than maxClockSkew in the future, the local clock is assumed to be wrong.
const maxClockSkew = time.Minute

// isDelayed reports whether Options.Delay applies to a tag. Tags that hold another image's
// signatures or attestations are never delayed, because clients need their current content.
func (m *Mirror) isDelayed(tag string) bool { return m.opt.Delay > 0 && images.AttachedTo(tag) == "" }

func (m *Mirror) delayRules() delay.Rules {
	return delay.Rules{Delay: m.opt.Delay, MinLifetime: m.opt.MinLifetime}
}

// delayedManifest returns the manifest to serve for a tag to which Options.Delay applies. Such a
// tag keeps its previous image for a while after it has moved upstream. cached is the manifest of
// the cached tag, or nil if the tag is not cached. If upstream fails, delayedManifest returns the
// error, and leaves it to the caller to fall back to the cached tag.
func (m *Mirror) delayedManifest(ctx context.Context, repository, tag string, cached *images.Manifest) (*images.Manifest, error) {
	now, err := m.advance(ctx, repository, tag)
	served := now.Current()
	if err != nil {
		m.opt.Logger.Warn("cannot use the state of a delayed tag, so the tag does not move", "repository", repository, "tag", tag, "error", err)
		if cached != nil {
			return m.countCached(cached, true), nil
		}
		if served == "" {
			return nil, err
		}
	}
	if err := m.checkServed(ctx, repository, tag, now); err != nil {
		return nil, err
	}
	if cached != nil {
		if cached.Digest == served {
			return m.countCached(cached, false), nil
		}
		if err := m.checkStillPublic(ctx, repository); err != nil {
			return nil, err
		}
	}
	manifest, err := m.manifest(ctx, repository, served)
	switch {
	case err == nil:
		m.attachments.add(repository, served)
	case !errors.Is(err, images.ErrManifestUnknown):
	case cached != nil:
		err = &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusNotFound, Err: fmt.Errorf("it no longer has %s", served)}
	default:
		err = m.refuseIncomplete(m.cache.name(repository), tag, served, served)
	}
	return manifest, err
}

// checkServed returns an error if a delayed tag must not serve the image now.Current(). That image
// can be older than the one that the tag points to upstream. There are three reasons for an error:
//
//   - The tag has no image to serve.
//   - Upstream refuses the image now.Current().
//   - Resolving the tag upstream has failed, unless upstream refuses only the tag's newer image.
func (m *Mirror) checkServed(ctx context.Context, repository, tag string, now advanced) error {
	served := now.Current()
	failed, hasFailed := errors.AsType[*remote.Error](now.upstreamErr)
	isRefused := hasFailed && failed.Refusal != ""
	switch {
	case now.upstreamErr != nil && (!isRefused || served == ""):
		return now.upstreamErr
	case served == "":
		// The tag has no image to serve. The delay cannot be the reason, because a tag's first
		// image is served at once. An operator must have blocked the image.
		return cmp.Or(m.checkBlocked(ctx, repository, tag, now.upstream), m.blockedImage(ctx, repository, tag, now.upstream))
	case served == now.upstream:
		return nil
	}
	// The request for the tag concerned upstream's current image, but this registry still serves an
	// older image. Ask for the older image by digest, to learn whether upstream refuses it.
	_, err := m.resolve(ctx, repository, string(served))
	if err != nil && isRefused {
		return now.upstreamErr
	}
	if failed, ok := errors.AsType[*remote.Error](err); ok && failed.Refusal != "" {
		return err
	}
	return nil
}

// advanced is the state of a delayed tag after a comparison with upstream.
type advanced struct {
	delay.Tag
	upstream    digest.Digest // the digest that the tag points to upstream
	upstreamErr error         // why the tag could not be resolved upstream
	// checkErr is the error of the request that checks, at the end of an image's delay, whether
	// upstream still has the image. A "not found" from the registry is a valid answer, and leaves
	// checkErr nil. A 404 from a proxy counts as an error.
	checkErr error
}

// advance compares a delayed tag with upstream, and stores its next state. Upstream failures are
// reported in the fields of the result. An error means that the storage has failed or that the
// clock is wrong. The result then holds the last known state, which may be empty.
func (m *Mirror) advance(ctx context.Context, repository, tag string) (now advanced, err error) {
	old, err := m.readDelayed(ctx, repository, tag)
	now.Tag = old.Tag
	if err != nil {
		return now, err
	}
	if old.Current() == "" && old.Damaged {
		return now, fmt.Errorf("%s:%s: %w", old.Repository, tag, delay.ErrDamaged)
	}
	// Stop if this registry's clock is behind. Otherwise, the delay of a new image would be
	// recorded as starting in the past, and would end too early once the clock is corrected.
	if old.Moved.Sub(m.Now()) > maxClockSkew {
		return now, fmt.Errorf("the tag last moved at %s, which is ahead of this registry's clock; see 'A clock was wrong' in the runbooks", old.Moved.UTC().Format(time.RFC3339))
	}
	now.upstream, now.upstreamErr = m.resolve(ctx, repository, tag)
	if _, err := m.CacheDenylist(ctx); err != nil {
		return now, err
	}
	next := old.Next(delay.Observation{
		Time: m.Now(), Digest: now.upstream, TagDeleted: isDeletion(now.upstreamErr),
		IsBlocked: func(d digest.Digest) bool {
			return errors.Is(m.blockedImage(ctx, repository, tag, d), images.ErrBlocked)
		},
		Check: func(d digest.Digest) delay.Availability {
			_, err := m.resolve(ctx, repository, string(d))
			switch {
			case err == nil:
				return delay.Present
			case isDeletion(err):
				return delay.Deleted
			}
			now.checkErr = err
			return delay.Unknown
		},
	}, m.delayRules())
	if err := m.writeDelayed(ctx, old, next); err != nil {
		return now, err
	}
	now.Tag = next
	return now, nil
}

func isDeletion(err error) bool {
	return errors.Is(err, remote.ErrNotFound) && !errors.Is(err, remote.ErrProxyNotFound)
}

// resolve returns the digest of a tag or a manifest upstream. It stores nothing, so that a waiting
// image stays out of the cache.
func (m *Mirror) resolve(ctx context.Context, repository, reference string) (digest.Digest, error) {
	d, err := m.up.Resolve(ctx, repository, reference)
	if err != nil {
		return d, err
	}
	if d != "" {
		return d, nil
	}
	if err := m.readSlots.Acquire(ctx, 1); err != nil {
		return "", m.up.Failed(err)
	}
	defer m.readSlots.Release(1)
	got, err := m.up.Manifest(ctx, repository, reference, m.opt.MaxManifest)
	if err != nil {
		m.noteRefusal(repository, err)
		return "", err
	}
	return got.Digest, nil
}

// readDelayed returns the delay state of a tag. That state is missing or outdated if the tag was
// cached or moved while Options.Delay was off. In that case, readDelayed first updates the state to
// serve the digest of the cached tag.
func (m *Mirror) readDelayed(ctx context.Context, repository, tag string) (delay.Stored, error) {
	name := m.cache.name(repository)
	stored, err := m.delayed.Read(ctx, name, tag)
	if err != nil {
		return stored, err
	}
	if stored.Moved.After(m.started) {
		return stored, nil
	}
	cached, err := m.Tag(ctx, name, tag)
	if errors.Is(err, images.ErrTagUnknown) {
		return stored, nil
	}
	if err != nil {
		return stored, err
	}
	movedUndelayed := cached.Set.After(stored.Moved) && cached.Set.Before(m.started) && cached.Digest != stored.Current()
	if stored.Current() != "" && !movedUndelayed {
		return stored, nil
	}
	manifest, err := m.cache.manifest(ctx, repository, cached.Digest)
	if err != nil {
		return stored, err
	}
	if m.cache.isPushed(manifest) {
		return stored, nil
	}
	adopted := stored.Serve(cached.Digest)
	if err := m.writeDelayed(ctx, stored, adopted); err != nil {
		stored.Tag = adopted
		return stored, err
	}
	if m.opt.ReadOnly {
		stored.Tag = adopted
		return stored, nil
	}
	return m.delayed.Read(ctx, name, tag)
}

// writeDelayed stores the next state of a delayed tag, and logs the changes.
func (m *Mirror) writeDelayed(ctx context.Context, old delay.Stored, next delay.Tag) error {
	if m.opt.ReadOnly {
		return nil
	}
	if err := m.delayed.Write(ctx, old, next); err != nil {
		return err
	}
	log := func(message string, d digest.Digest) {
		m.opt.Logger.Info(message, "repository", old.Repository, "tag", old.Name, "digest", d)
	}
	for _, c := range old.Waiting {
		if next.Position(c.Digest) < 0 && c.Digest != next.Current() {
			log("an image no longer waits, and will not be served", c.Digest)
		}
	}
	for _, c := range next.Waiting {
		if old.Position(c.Digest) < 0 {
			log("a tag has moved upstream; its new image waits", c.Digest)
		}
	}
	if old.Current() != "" && next.Current() != old.Current() {
		log("a delayed tag has moved", next.Current())
	}
	return nil
}
