package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// updateTimeout limits the duration of one attempt to update a tag. The downloads that the
	// attempt started continue after the timeout, and the next attempt waits for the same
	// downloads.
	updateTimeout = time.Hour
	// progressWindow is the sampling period with which isServable checks whether upstream is still
	// sending the data of a tag's new image.
	progressWindow = time.Second
)

// update is a background job for a tag that has moved upstream. It first downloads the tag's new
// image, for each platform for which the previous image is cached. Only then does it move the
// stored tag.
//
// The stored tag therefore always points to an image that can be pulled without upstream. The
// previous image stays tagged during the download, so it survives restarts and garbage collection
// like any tagged image. Other registries on the same storage see an ordinary tag, and need not
// know about the update.
type update struct {
	from   digest.Digest // the digest that the stored tag pointed to when the update began
	to     *images.Manifest
	cancel context.CancelFunc
	done   chan struct{}
	err    error // why the tag was not moved; valid after done is closed
}

// resolved is the result of resolving a tag.
type resolved struct {
	manifest *images.Manifest
	update   *update // the background download of the manifest's image; nil if none was running
}

// moveTag moves a stored tag from its old manifest, have, to its new manifest, next. It also
// schedules the tag's next comparison with upstream.
//
// If the old image is fully cached for some platform, the tag can be pulled during an outage. To
// keep it that way, the tag moves only after a background update has downloaded the new image.
// Otherwise, the tag moves at once.
func (m *Mirror) moveTag(ctx context.Context, repository, tag string, have, next *images.Manifest) resolved {
	key := repository + ":" + tag
	if platforms, err := m.cachedPlatforms(ctx, repository, have); err == nil && len(platforms) == 0 {
		return m.confirm(key, m.storeManifest(ctx, repository, next, have, tag))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.up.backOff(key, m.opt.CheckInterval, nil)
	if running := m.updates[key]; running != nil {
		if running.from == have.Digest && running.to.Digest == next.Digest {
			return resolved{next, running}
		}
		running.cancel()
	}
	if m.closed {
		return resolved{manifest: have}
	}
	ctx, cancel := context.WithTimeout(m.ctx, updateTimeout)
	u := &update{from: have.Digest, to: next, cancel: cancel, done: make(chan struct{})}
	m.updates[key] = u
	m.wg.Go(func() {
		defer close(u.done)
		defer cancel()
		u.err = m.runUpdate(ctx, repository, tag, have, next)
		m.endUpdate(repository, tag, u)
	})
	return resolved{next, u}
}

// confirm records that a stored tag matches upstream. It cancels any background update that would
// move the tag, and schedules the tag's next comparison with upstream.
func (m *Mirror) confirm(key string, current *images.Manifest) resolved {
	m.cancelUpdate(key)
	m.up.backOff(key, m.opt.CheckInterval, nil)
	return resolved{manifest: current}
}

// cancelUpdate stops the update of a tag, if one is running.
func (m *Mirror) cancelUpdate(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if u := m.updates[key]; u != nil {
		u.cancel()
		delete(m.updates, key)
	}
}

// runUpdate downloads the new image and moves the tag. If upstream is at fault, the error is an
// *remote.Error.
func (m *Mirror) runUpdate(ctx context.Context, repository, tag string, have, next *images.Manifest) error {
	// Download the new image for each platform for which the previous image is cached. Clients may
	// pull further platforms of the previous image in the meantime, so repeat until no new platform
	// appears.
	for fetched := make(map[platformKey]bool); ; {
		platforms, err := m.cachedPlatforms(ctx, repository, have)
		if err != nil {
			return err
		}
		before := len(fetched)
		maps.Copy(fetched, platforms)
		if len(fetched) == before {
			break
		}
		err = m.fetchPlatforms(ctx, repository, next, fetched)
		if errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrBlobUnknown) || errors.Is(err, remote.ErrNotFound) {
			// Do not wrap err, because its "not found" would suggest that the tag is missing.
			return &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusNotFound, Err: fmt.Errorf("the new image of the tag is incomplete: %v", err)} //nolint:errorlint // see above
		}
		if err != nil {
			return err
		}
	}
	if err := errors.Join(ctx.Err(), m.blocked(ctx, repository, tag, next.Digest)); err != nil {
		return err
	}
	stored, err := m.cache.tagged(ctx, repository, tag)
	switch {
	case errors.Is(err, images.ErrManifestUnknown):
		// The stored tag no longer exists, because its previous image was evicted, perhaps to make
		// room for the new image. Store the tag as a new tag.
		stored = nil
	case err != nil:
		return err
	case stored.Digest != have.Digest: // Another registry has moved the tag.
		return nil
	}
	m.storeManifest(ctx, repository, next, stored, tag)
	if stored, err = m.cache.tagged(ctx, repository, tag); err != nil || stored.Digest == have.Digest {
		return fmt.Errorf("%s: %w", next.Digest, ErrNotKept)
	}
	m.attestations.add(repository, next.Digest)
	return nil
}

// fetchPlatforms stores everything that clients on the given platforms need to pull an image.
func (m *Mirror) fetchPlatforms(ctx context.Context, repository string, image *images.Manifest, platforms map[platformKey]bool) error {
	list, err := m.manifestsFor(ctx, repository, image, platforms)
	if err != nil {
		return err
	}
	if _, err := pullBlobs(ctx, list, nil, m.blobFetcher(repository)); err != nil {
		return err
	}
	for _, e := range entriesFor(image, platforms) {
		if e.attests != "" { // Clients used its predecessor, so the tag's next move must wait too.
			m.Store.Pulled(m.cache.name(repository), e.digest)
		}
	}
	return m.checkStored(ctx, repository, list)
}

// endUpdate removes the finished update u from m.updates. If u failed because of upstream, it
// starts a backoff for the tag, during which clients get the previous image. If u failed for
// another reason, it clears the tag's backoff.
func (m *Mirror) endUpdate(repository, tag string, u *update) {
	key := repository + ":" + tag
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.updates[key] != u {
		return // A newer comparison has replaced this update.
	}
	delete(m.updates, key)
	var failed *remote.Error
	switch {
	case errors.As(u.err, &failed):
		m.up.backOffKey(key, m.opt.CheckInterval)
		m.opt.Logger.Warn("cannot download the new image of a tag; serving the previous image", "repository", repository, "tag", tag, "digest", u.to.Digest, "error", failed)
	case u.err != nil:
		// The update failed locally, for example in the storage. The new image can still be
		// proxied, but only while upstream works. Clear the backoff, so that each request for the
		// tag checks upstream, and falls back to the previous image if upstream is down.
		m.up.backoffs.Remove(key)
	}
}

// isServable reports whether it is safe to give a client the new manifest of a moved tag, that is,
// whether the layers are likely to arrive too. u is the job that downloads the new image.
//
// isServable waits until u has finished, or until upstream has sent data in two consecutive periods
// of progressWindow. One period is not enough, because its data may be just the manifests. If
// neither happens within knownTagTimeout, the result is false. The wait costs the client little,
// because its layers are being downloaded in the meantime.
func (m *Mirror) isServable(ctx context.Context, u *update) bool {
	ctx, cancel := context.WithTimeout(ctx, m.knownTagTimeout)
	defer cancel()
	for windows := 0; windows < 2; {
		before := m.counters.received.Load()
		select {
		case <-u.done:
			return !errors.As(u.err, new(*remote.Error))
		case <-ctx.Done():
			return false
		case <-time.After(progressWindow):
		}
		windows++
		if m.counters.received.Load() == before {
			windows = 0
		}
	}
	return true
}

// wait waits until the update has finished, and returns its error. The receiver may be nil.
func (u *update) wait(ctx context.Context) error {
	if u == nil {
		return nil
	}
	select {
	case <-u.done:
		return u.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
