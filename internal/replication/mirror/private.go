package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// publicTTL is how long a repository counts as public after an anonymous request for it has
// succeeded.
const publicTTL = 10 * time.Minute

// checkPublic returns an error if a repository is private and Options.Private does not allow
// serving it. A repository is private if upstream shows it only with the mirror's credentials. The
// caller passes a "not found" error as unknown. checkPublic wraps that error, so that the
// repository appears not to exist.
func (m *Mirror) checkPublic(ctx context.Context, repository string, unknown error) error {
	if m.opt.Credentials == nil || m.opt.Private == nil || m.opt.Private(repository) {
		return nil
	}
	return m.checkAnonymously(ctx, repository, unknown)
}

// checkAnonymously fails unless upstream has recently shown a repository to an anonymous client.
func (m *Mirror) checkAnonymously(ctx context.Context, repository string, unknown error) error {
	if _, ok := m.public.Get(repository); ok {
		return nil
	}
	_, err := m.coalesce(ctx, newTagTimeout, "login for "+repository, func(ctx context.Context) (any, error) {
		return nil, m.anonymous.Readable(ctx, repository)
	})
	if outage := m.outageBehind(ctx, err); outage != nil {
		m.unchecked.failed(repository)
		return outage
	}
	var refused *remote.Error
	switch {
	case err == nil:
		m.unchecked.answered()
		m.public.Put(repository, struct{}{}, publicTTL)
		return nil
	case errors.Is(err, remote.ErrNotFound), errors.As(err, &refused) && refused.IsDenied():
		m.unchecked.answered()
		return fmt.Errorf("%s: %w: it is not public in %s (see \"private\" in the cache's configuration)", repository, unknown, cmp.Or(m.opt.Name, "the upstream registry"))
	case errors.Is(err, context.Canceled), refused != nil && refused.IsInvalidName():
		return err // This says nothing about upstream.
	}
	m.unchecked.failed(repository)
	return err
}

// unchecked tracks the anonymous checks that have failed since upstream last answered one.
type unchecked struct {
	mu         sync.Mutex
	since      time.Time // zero if none has failed
	repository string    // of the last failure
	isUrgent   bool      // a tag is known to be outdated
}

func (u *unchecked) answered() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.since = time.Time{}
	u.isUrgent = false
}

func (u *unchecked) failed(repository string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.since.IsZero() {
		u.since = time.Now()
	}
	u.repository = repository
}

// outdatedTag records that the last failure has kept a tag from following upstream.
func (u *unchecked) outdatedTag() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.isUrgent = !u.since.IsZero()
}

// anonymousOutage returns why the anonymous checks keep failing, or nil. It repeats the last one if
// they have failed for the period grace, or if a client has got an outdated tag.
func (m *Mirror) anonymousOutage(ctx context.Context, grace time.Duration) error {
	u := &m.unchecked
	u.mu.Lock()
	isDue := !u.since.IsZero() && (u.isUrgent || time.Since(u.since) >= grace)
	repository := u.repository
	u.mu.Unlock()
	if !isDue {
		return nil
	}
	started := time.Now()
	ctx, cancel := context.WithTimeout(ctx, outageTestTimeout)
	defer cancel()
	err := m.checkAnonymously(ctx, repository, images.ErrNameUnknown)
	switch {
	case errors.Is(err, images.ErrNameUnknown):
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return m.up.NoResponse(started)
	}
	return err
}

// errTurnedPrivate means that upstream now requires a login for the repository of a cached tag.
var errTurnedPrivate = errors.New(`the repository is no longer public (see "private" in the cache's configuration)`)

// checkStillPublic is checkPublic for a cached tag that has moved upstream. Every error is a
// *remote.Error that concerns only this tag, so the tag keeps its cached image. The anonymous
// request's refusal or rate limit must not count as one for the mirror's login.
func (m *Mirror) checkStillPublic(ctx context.Context, repository string) error {
	err := m.checkPublic(ctx, repository, images.ErrManifestUnknown)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, images.ErrManifestUnknown):
		return &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusNotFound, Err: errTurnedPrivate}
	}
	m.unchecked.outdatedTag()
	return &remote.Error{Upstream: m.up.URL.Host, Err: fmt.Errorf("cannot check that the repository is still public: %w", err)}
}
