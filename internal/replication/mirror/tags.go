package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// Tagged returns the manifest of a tag. A cached tag is periodically compared with upstream. The
// cached tag keeps its value if upstream is unavailable, has deleted the tag, or cannot deliver the
// tag's new image. It is removed if upstream refuses it.
func (m *Mirror) Tagged(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	repository = m.up.Name(repository)
	if err := m.blocked(ctx, repository, tag, ""); err != nil {
		return nil, err
	}
	if d, ok := m.blockedTags.Get(repository + ":" + tag); ok {
		if err := m.blocked(ctx, repository, tag, d); err != nil {
			return nil, err
		}
	}
	now, err := m.tagged(ctx, repository, tag)
	if err == nil {
		err = m.blockedManifest(ctx, repository, tag, now)
	}
	if err != nil {
		return nil, err
	}
	return now, nil
}

// tagged implements Tagged, after the caller has checked that the tag's name is not blocked.
func (m *Mirror) tagged(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	if err := m.checkNamespace(ctx, repository+":"+tag, images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	if err := m.checkMark(ctx, repository, images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	key, limit := repository+":"+tag, newTagTimeout
	last := m.lastComparison(key)
	have, err := m.cache.tagged(ctx, repository, tag)
	if errors.Is(err, images.ErrManifestUnknown) {
		if legacy := m.legacyTag(ctx, repository, tag); legacy != nil {
			have, err = legacy, nil
		}
	}
	if err == nil {
		if m.cache.isPushed(have) {
			return have, nil
		}
		if last.valid {
			return m.choose(ctx, have, m.reuse(last, have)), nil
		}
		limit = m.knownTagTimeout
	} else {
		m.logStorageError(err, images.ErrManifestUnknown)
		have = nil
		if m.isAbsentTag(ctx, repository, tag) {
			if last.failed {
				return nil, unknownUpstream(key)
			}
			limit = m.knownTagTimeout
		}
	}
	now, err := m.coalesce(ctx, limit, key, func(ctx context.Context) (any, error) { return m.compare(ctx, repository, tag) })
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		m.doubt.failed(images.ImageRef{Repository: repository, Tag: tag}, have != nil, err) // Upstream may hang.
	}
	if have == nil && images.AttachedTo(tag) == "" { // recordTagAnswer has judged an attached tag.
		err = m.unlessOutage(ctx, err)
	}
	var failed *remote.Error
	switch {
	case err == nil:
		return m.choose(ctx, have, now.(resolved)), nil
	case have != nil && errors.As(err, &failed):
		// The comparison with upstream has failed or timed out, so serve the cached manifest. After
		// a timeout, m.compare keeps running in the background and may still succeed.
		m.up.backOff(key, m.opt.CheckInterval, failed)
		return m.countCached(have, true), nil
	case errors.Is(err, remote.ErrNotFound):
		return nil, unknownUpstream(key)
	case errors.As(err, &failed) && m.isAbsentTag(ctx, repository, tag):
		m.up.backOff(key, m.opt.CheckInterval, failed)
		return nil, unknownUpstream(key)
	}
	return nil, err
}

func unknownUpstream(name string) error {
	return fmt.Errorf("%s: %w in the upstream registry", name, images.ErrManifestUnknown)
}

// choose selects the manifest to serve for a tag. Normally, that is now.manifest, which the tag was
// just resolved to. cached is the tag's previous manifest, or nil if there is none. choose falls
// back to cached if the new image is being downloaded, and upstream appears unable to deliver its
// layers.
func (m *Mirror) choose(ctx context.Context, cached *images.Manifest, now resolved) *images.Manifest {
	if now.update == nil || cached == nil || m.isServable(ctx, now.update) {
		return now.manifest
	}
	return m.countCached(cached, true)
}

// comparison is the outcome of the last comparison of a tag with upstream.
type comparison struct {
	valid  bool // the outcome is recent, so no new comparison is due
	failed bool
	update *update // the background download of the tag's new image; nil if there is none
}

// lastComparison returns the outcome of a tag's last comparison with upstream. It must be called
// before the stored tag is read. In the opposite order, a comparison or an update could finish
// between the two calls, and the tag's old value would then look current.
func (m *Mirror) lastComparison(key string) (c comparison) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c.valid, c.failed = m.up.isBackingOff(key)
	c.update = m.updates[key]
	return c
}

// reuse resolves a tag from the outcome of its last comparison with upstream, without sending a
// request.
func (m *Mirror) reuse(last comparison, cached *images.Manifest) resolved {
	if u := last.update; u != nil && !last.failed && u.from == cached.Digest {
		return resolved{u.to, u}
	}
	return resolved{manifest: m.countCached(cached, last.failed)}
}

// countCached records in the statistics that a cached manifest is being served, and returns that
// manifest. It counts a stale response if upstream has failed, and a hit otherwise.
func (m *Mirror) countCached(have *images.Manifest, failed bool) *images.Manifest {
	if failed {
		m.counters.stale.Add(1)
	} else {
		m.counters.hits.Add(1)
	}
	return have
}

// compare resolves a tag upstream, and falls back to the stored tag if that fails.
func (m *Mirror) compare(ctx context.Context, repository, tag string) (resolved, error) {
	key := repository + ":" + tag
	last := m.lastComparison(key)
	have, err := m.cache.tagged(ctx, repository, tag)
	if err != nil {
		have = nil
	} else if last.valid { // Another comparison has just finished.
		return m.reuse(last, have), nil
	}
	now, err := m.latest(ctx, repository, tag, have)
	if err == nil {
		m.doubt.served(images.ImageRef{Repository: repository, Tag: tag})
	} else {
		m.doubt.failed(images.ImageRef{Repository: repository, Tag: tag}, have != nil, err)
	}
	failed, ok := errors.AsType[*remote.Error](err)
	if have == nil || !ok {
		return now, err
	}
	m.up.backOff(key, m.opt.CheckInterval, failed)
	switch {
	case errors.Is(failed, errVanished): // noteVanished has logged it.
	case errors.Is(failed, errTurnedPrivate):
		m.warnDaily(`a repository is no longer public; keeping the cached image of a tag (see "private" in the cache's configuration)`, repository, tag)
	default:
		m.opt.Logger.Warn("cannot compare a tag with the upstream registry; serving the cached image", "repository", repository, "tag", tag, "error", failed)
	}
	return resolved{manifest: m.countCached(have, true)}, nil
}

// warnDaily logs a lasting condition of a tag, at most once a day.
func (m *Mirror) warnDaily(message, repository, tag string) {
	key := repository + ":" + tag
	if _, logged := m.loggedTags.Get(key); !logged {
		m.loggedTags.Put(key, struct{}{}, 24*time.Hour)
		m.opt.Logger.Warn(message, "repository", repository, "tag", tag)
	}
}

// latest looks up which manifest a tag points to upstream, makes the stored tag follow, and
// schedules the tag's next comparison with upstream. cached is the manifest of the stored tag, or
// nil if the tag is not stored.
func (m *Mirror) latest(ctx context.Context, repository, tag string, cached *images.Manifest) (resolved, error) {
	key := repository + ":" + tag
	if cached == nil {
		if err := m.checkPublic(ctx, repository, images.ErrManifestUnknown); err != nil {
			return resolved{}, err
		}
		now, err := m.fetchTag(ctx, repository, tag)
		if err != nil {
			return resolved{}, err
		}
		m.noteOffered(ctx, repository, tag)
		return m.confirm(key, now), nil
	}
	now, err := m.revalidate(ctx, repository, tag, cached)
	if err == nil {
		m.noteOffered(ctx, repository, tag)
		now = m.held.choose(ctx, repository, tag, cached, now)
	}
	denied := m.denialIn(ctx, repository, err)
	if denied.refusal != nil {
		return resolved{}, m.dropRefused(ctx, repository, tag, cached, denied.refusal)
	}
	switch {
	case err == nil && now.Digest == cached.Digest:
		return m.confirm(key, cached), nil
	case err == nil:
		return m.moveTag(ctx, repository, tag, cached, now), nil
	case errors.Is(err, remote.ErrProxyNotFound):
		return resolved{}, &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusNotFound, Err: err}
	case denied.isHidden, m.isWithdrawn(ctx, repository, err):
		m.noteVanished(ctx, repository, tag, cached.Digest)
		return resolved{}, &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusUnauthorized, Err: fmt.Errorf("%w, or now denies access to it", errVanished)}
	case !errors.Is(err, remote.ErrNotFound):
		return resolved{}, err
	case !m.opt.FollowDeletions, m.cache.mayRun(ctx, repository, cached.Digest):
		m.noteVanished(ctx, repository, tag, cached.Digest)
		return resolved{}, &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusNotFound, Err: errVanished}
	case !m.opt.ReadOnly && m.cache.check(ctx) == nil:
		// The stored tag must be deleted too, or it would reappear during an outage.
		m.cancelUpdate(key)
		if err := m.cache.deleteTag(ctx, permit.Cache, repository, tag); err != nil {
			m.opt.Logger.Warn("cannot delete a tag that was deleted in the upstream registry", "repository", repository, "tag", tag, "error", err)
		}
	}
	return resolved{}, err
}

// fetchTag fetches and stores a tag that is not cached.
func (m *Mirror) fetchTag(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	if m.isDelayed(tag) {
		now, err := m.delayedManifest(ctx, repository, tag, nil)
		if err != nil {
			return nil, err
		}
		return m.storeManifest(ctx, repository, now, nil, tag), nil
	}
	now, err := m.fetch(ctx, repository, tag, tag)
	if err == nil {
		m.attachments.add(repository, now.Digest)
	}
	return now, m.recordTagAnswer(ctx, repository, tag, err)
}

// revalidate asks upstream which manifest a cached tag should now point to, and returns that
// manifest. have is the manifest that the tag points to in the cache. If upstream's manifest is
// new, revalidate stores it, but leaves it to the caller to move the stored tag.
func (m *Mirror) revalidate(ctx context.Context, repository, tag string, have *images.Manifest) (*images.Manifest, error) {
	if m.isDelayed(tag) {
		return m.delayedManifest(ctx, repository, tag, have)
	}
	d, err := m.up.Resolve(ctx, repository, tag) // A HEAD request does not count towards pull limits.
	if err != nil {
		return nil, err
	}
	if d == have.Digest {
		m.counters.hits.Add(1)
		return have, nil
	}
	if d != "" {
		if err := m.checkBlocked(ctx, repository, tag, d); err != nil {
			return nil, err
		}
		if err := m.checkStillPublic(ctx, repository); err != nil {
			return nil, err
		}
		if known, err := m.cache.manifest(ctx, repository, d); err == nil {
			m.counters.hits.Add(1)
			return known, nil
		}
	}
	now, err := m.receive(ctx, repository, tag)
	if err != nil {
		return nil, err
	}
	if now.Digest != have.Digest { // The HEAD may not have revealed that the tag has moved.
		if err := m.checkStillPublic(ctx, repository); err != nil {
			return nil, err
		}
	}
	now = m.storeManifest(ctx, repository, now, nil)
	m.attachments.add(repository, now.Digest)
	return now, nil
}
