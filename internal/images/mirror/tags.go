package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Tagged returns the manifest of a tag. A cached tag is regularly compared with
// the mirrored registry, and keeps its value if that is unavailable or no longer
// has the tag.
func (m *Mirror) Tagged(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	repository = m.up.name(repository)
	if err := m.blocked(ctx, repository, tag, ""); err != nil {
		return nil, err
	}
	if d, ok := m.blockedTags.get(repository + ":" + tag); ok {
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

// tagged is Tagged for a tag that is not blocked itself.
func (m *Mirror) tagged(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	if err := m.unknown(ctx, repository+":"+tag, images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	key, limit := repository+":"+tag, newTagTimeout
	// This comes before the tag is read: a comparison may just have changed it.
	checked, inVain := m.up.isBackingOff(key)
	have, err := m.cache.tagged(ctx, repository, tag)
	if errors.Is(err, images.ErrManifestUnknown) {
		if former := m.formerTag(ctx, repository, tag); former != nil {
			have, err = former, nil
		}
	}
	if err == nil {
		if m.cache.isPushed(have) {
			return have, nil
		}
		if checked {
			return m.unchanged(have, inVain), nil
		}
		limit = m.knownTagTimeout
	} else {
		m.logStorageError(err, images.ErrManifestUnknown)
		have = nil
	}
	now, err := m.once(ctx, limit, key, func(ctx context.Context) (any, error) { return m.compare(ctx, repository, tag) })
	var failed *Error
	switch {
	case err == nil:
		return now.(*images.Manifest), nil
	case have != nil && errors.As(err, &failed):
		m.up.backOff(key, m.opt.CheckInterval, failed) // it may be late only, and compare goes on
		return m.unchanged(have, true), nil
	case errors.Is(err, errNotFound):
		return nil, fmt.Errorf("%s: %w in the mirrored registry", key, images.ErrManifestUnknown)
	}
	return nil, err
}

// unchanged counts a cached manifest that was served without a comparison, or
// after a failed one.
func (m *Mirror) unchanged(have *images.Manifest, failed bool) *images.Manifest {
	if failed {
		m.numbers.stale.Add(1)
	} else {
		m.numbers.hits.Add(1)
	}
	return have
}

// compare fetches the current value of a tag, stores it, and schedules the next
// comparison.
func (m *Mirror) compare(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	key := repository + ":" + tag
	checked, inVain := m.up.isBackingOff(key)
	have, err := m.cache.tagged(ctx, repository, tag)
	if err != nil {
		have = nil
	} else if checked { // a comparison has just ended
		return m.unchanged(have, inVain), nil
	}
	now, err := m.latest(ctx, repository, tag, have)
	var failed *Error
	switch {
	case err == nil:
		m.up.backOff(key, m.opt.CheckInterval, nil)
	case have != nil && errors.As(err, &failed):
		m.up.backOff(key, m.opt.CheckInterval, failed)
		now, err = m.unchanged(have, true), nil
		if !errors.Is(failed, errDeleted) {
			m.opt.Logger.Warn("cannot compare a tag with the mirrored registry; keeping its value", "repository", repository, "tag", tag, "error", failed)
		} else if _, logged := m.loggedDeletions.get(key); !logged {
			m.loggedDeletions.put(key, struct{}{}, 24*time.Hour)
			m.opt.Logger.Warn("the mirrored registry no longer has a tag; keeping it as long as it is pulled", "repository", repository, "tag", tag)
		}
	}
	return now, err
}

// latest requests a tag from the mirrored registry. have is the cached value;
// nil: unknown.
func (m *Mirror) latest(ctx context.Context, repository, tag string, have *images.Manifest) (*images.Manifest, error) {
	if have == nil {
		if err := m.mayServe(ctx, repository, images.ErrManifestUnknown); err != nil {
			return nil, err
		}
		now, err := m.fetch(ctx, repository, tag, nil, tag)
		if err == nil {
			m.attachments.add(repository, now.Digest)
		}
		return now, err
	}
	d, err := m.up.resolve(ctx, repository, tag) // a HEAD does not count as a pull where pulls are limited
	if err != nil {
		return nil, err
	}
	if d == have.Digest {
		m.numbers.hits.Add(1)
		return have, nil
	}
	if d != "" {
		if err := m.checkBlocked(ctx, repository, tag, d); err != nil {
			return nil, err
		}
		if known, err := m.cache.manifest(ctx, repository, d); err == nil {
			m.numbers.hits.Add(1)
			return m.keep(ctx, repository, known, have, tag), nil
		}
	}
	now, err := m.fetch(ctx, repository, tag, have, tag)
	switch {
	case err == nil:
		m.attachments.add(repository, now.Digest)
		return now, nil
	case errors.Is(err, errNoRegistry):
		return nil, &Error{Upstream: m.up.url.Host, Status: http.StatusNotFound, Err: err}
	case !errors.Is(err, errNotFound):
		return now, err
	case !m.opt.FollowDeletions:
		return nil, &Error{Upstream: m.up.url.Host, Status: http.StatusNotFound, Err: errDeleted}
	case !m.opt.ReadOnly && m.cache.check(ctx) == nil:
		// It is deleted here, too, or it would be back when the registry is away.
		if err := m.cache.deleteTag(ctx, repository, tag); err != nil {
			m.opt.Logger.Warn("cannot delete a tag that was deleted in the mirrored registry", "repository", repository, "tag", tag, "error", err)
		}
	}
	return nil, err
}
