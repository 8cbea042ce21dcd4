package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// listTTL is how long a list of tags or referrers from upstream is cached, so that a client can
	// page through it.
	listTTL = 10 * time.Second
	// listTimeout limits the time to read all pages of a list.
	listTimeout = 3 * time.Minute
	// tagPageTimeout is how long a client waits for a page of tags before it gets the cached tags.
	// It exceeds knownTagTimeout, because clients take an incomplete list for a complete one.
	tagPageTimeout = 15 * time.Second
)

// cachedList holds the list that was requested most recently. Upstream registries differ in how
// they order and page lists, so the mirror reads the whole list and pages it itself.
type cachedList struct {
	mu   sync.Mutex
	key  string
	at   time.Time
	list any
}

func (c *cachedList) get(key string) (list any, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.list, c.key == key && time.Since(c.at) < listTTL
}

func (c *cachedList) put(key string, list any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.key = key
	c.at = time.Now()
	c.list = list
}

// fetchList returns the list of tags or referrers that key identifies. If that list is not cached,
// fetchList calls read and caches the result. It waits until no page has arrived for pageTimeout.
func fetchList[T any](ctx context.Context, m *Mirror, pageTimeout time.Duration, key string, read func(context.Context) ([]T, error)) ([]T, error) {
	if list, ok := m.lastList.get(key); ok {
		return list.([]T), nil
	}
	started := time.Now()
	answer := m.join(key, listTimeout, func(ctx context.Context) (any, error) {
		if err := m.readSlots.Acquire(ctx, 1); err != nil {
			return nil, m.up.Failed(err)
		}
		defer m.readSlots.Release(1)
		list, err := read(remote.WithPageHook(ctx, func() { m.lastPages.Put(key, time.Now(), listTimeout) }))
		if err == nil {
			m.lastList.put(key, list)
		}
		return list, err
	})
	for wait := pageTimeout; wait > 0; {
		select {
		case a := <-answer:
			list, _ := a.Val.([]T)
			return list, a.Err
		case <-time.After(wait):
			lastPage, _ := m.lastPages.Get(key)
			wait = time.Until(lastPage.Add(pageTimeout))
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, m.up.NoResponse(started)
}

// incompleteList is the error that is returned together with a tag list that contains only the
// cached tags.
type incompleteList struct{ reason *remote.Error }

func (e *incompleteList) Error() string { return e.reason.Error() }

// Warning returns the text for the response's Warning header.
func (e *incompleteList) Warning() string {
	_, why, _ := e.reason.Failure()
	if errors.Is(e.reason, errBackingOff) {
		why = "the upstream registry " + e.reason.Upstream + " has failed recently and was not contacted again"
	}
	return why + ": the list has only the tags that were pulled here"
}

// logIncompleteList logs that a client gets only the cached tags, at most once a minute for each
// repository. Few clients show the Warning header.
func (m *Mirror) logIncompleteList(repository string, cause error) {
	if _, logged := m.loggedLists.Get(repository); !logged {
		m.loggedLists.Put(repository, struct{}{}, time.Minute)
		m.opt.Logger.Warn("cannot list the tags of the upstream registry; listing only the cached tags", "repository", repository, "error", cause)
	}
}

// cachedTags lists the cached tags. The result ok is false if no tags are cached.
func (m *Mirror) cachedTags(ctx context.Context, repository, after string, n int) (page []string, more, ok bool) {
	if first, _, err := m.cache.tags(ctx, repository, "", 1); err != nil || len(first) == 0 {
		return nil, false, false
	}
	page, more, err := m.cache.tags(ctx, repository, after, n)
	return page, more, err == nil
}

// Tags lists upstream's tags rather than the cached ones, because clients use the list to find new
// versions. If upstream is unavailable, it returns the cached tags together with an error. That
// error's Warning method provides the text for the response's Warning header.
func (m *Mirror) Tags(ctx context.Context, repository, after string, n int) (page []string, more bool, err error) {
	repository = m.up.Name(repository)
	if err := errors.Join(m.blocked(ctx, repository, "", ""), m.checkNamespace(ctx, repository, images.ErrNameUnknown)); err != nil {
		return nil, false, err
	}
	if err := m.checkMark(ctx, repository, images.ErrNameUnknown); err != nil {
		return nil, false, err
	}
	key, limit := "tags of "+repository, newTagTimeout
	firstCached, _, hasCached := m.cachedTags(ctx, repository, "", 1)
	if hasCached {
		limit = tagPageTimeout
	}
	all, err := fetchList(ctx, m, limit, key, func(ctx context.Context) ([]string, error) {
		if _, failed := m.up.isBackingOff(key); failed && hasCached {
			return nil, m.up.Failed(errBackingOff)
		}
		if err := m.checkPublic(ctx, repository, images.ErrNameUnknown); err != nil {
			return nil, err
		}
		tags, err := m.up.Tags(ctx, repository)
		if hasCached && errors.Is(err, remote.ErrProxyNotFound) {
			return nil, m.notARegistry()
		}
		return tags, m.unlessOutage(ctx, err)
	})
	hidden := errors.Is(err, images.ErrNameUnknown)
	if failed, ok := errors.AsType[*remote.Error](err); ok {
		if len(firstCached) > 0 {
			m.doubt.failed(images.ImageRef{Repository: repository, Tag: firstCached[0]}, true, failed)
		}
		if page, more, ok := m.cachedTags(ctx, repository, after, n); ok {
			if !errors.Is(failed, errBackingOff) {
				m.up.backOff(key, m.opt.CheckInterval, failed)
			}
			m.logIncompleteList(repository, failed)
			return page, more, &incompleteList{failed}
		}
	}
	switch {
	case hidden, errors.Is(err, remote.ErrNotFound):
		if !errors.Is(err, remote.ErrProxyNotFound) && !m.opt.FollowDeletions {
			if page, more, err := m.cache.tags(ctx, repository, after, n); err == nil {
				return page, more, nil // Upstream has deleted the repository, so the cached list is complete.
			}
		}
		if hidden {
			return nil, false, err
		}
		return nil, false, fmt.Errorf("%s: %w in the upstream registry", repository, images.ErrNameUnknown)
	case err != nil:
		return nil, false, err
	}
	page, more = pageAfter(all, after, n, func(tag string) string { return tag })
	return page, more, nil
}

// Referrers merges the referrers that upstream lists with the cached referrers, so that an image
// can still be verified after upstream has deleted the image's signature. If upstream is
// unavailable and no referrers are cached, it returns an empty list only if that was upstream's
// last answer.
func (m *Mirror) Referrers(ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int) (page []v1.Descriptor, more bool, err error) {
	repository = m.up.Name(repository)
	if err := errors.Join(m.blocked(ctx, repository, "", ""), m.checkNamespace(ctx, repository, images.ErrNameUnknown)); err != nil {
		return nil, false, err
	}
	if err := m.checkMark(ctx, repository, images.ErrNameUnknown); err != nil {
		return nil, false, err
	}
	key, limit := "referrers of "+repository+"@"+string(d), newTagTimeout
	cached, moreCached, err := m.cache.referrers(ctx, repository, d, artifactType, after, n)
	nonEmpty := err == nil && len(cached) > 0
	isKnown := nonEmpty || m.isAbsent(ctx, repository, referrersOf(d))
	if isKnown {
		if active, _ := m.up.isBackingOff(key); active {
			return cached, moreCached, nil
		}
		limit = m.knownTagTimeout
	}
	all, err := fetchList(ctx, m, limit, key, func(ctx context.Context) ([]v1.Descriptor, error) {
		if err := m.checkPublic(ctx, repository, images.ErrNameUnknown); err != nil {
			return nil, err
		}
		all, err := m.up.Referrers(ctx, repository, d)
		if err == nil {
			m.recordAnswer(ctx, repository, referrersOf(d), len(all) > 0)
		}
		return all, err
	})
	var failed *remote.Error
	switch {
	case nonEmpty && errors.Is(err, images.ErrNameUnknown):
		return cached, moreCached, nil
	case isKnown && errors.As(err, &failed):
		m.up.backOff(key, m.opt.CheckInterval, failed)
		return cached, moreCached, nil
	case err != nil:
		return nil, false, err
	}
	if artifactType != "" {
		all = slices.DeleteFunc(slices.Clone(all), func(r v1.Descriptor) bool { return r.ArtifactType != artifactType })
	}
	page, more = pageAfter(all, string(after), n, func(r v1.Descriptor) string { return string(r.Digest) })
	if nonEmpty && !m.opt.FollowDeletions {
		page, more = remote.SortUnique(append(slices.Clone(page), cached...)), more || moreCached
		page, more = page[:min(n, len(page))], more || len(page) > n
		if moreCached {
			// The cached page may have ended early, and the next page must not skip its remainder.
			last := cached[len(cached)-1].Digest
			page = slices.DeleteFunc(page, func(r v1.Descriptor) bool { return r.Digest > last })
		}
	}
	return page, more, nil
}

// pageAfter returns up to n elements of a sorted list, starting after the given name.
func pageAfter[T any](all []T, after string, n int, name func(T) string) (page []T, more bool) {
	from, found := slices.BinarySearchFunc(all, after, func(e T, after string) int { return strings.Compare(name(e), after) })
	if found {
		from++
	}
	to := min(from+n, len(all))
	return all[from:to], to < len(all)
}
