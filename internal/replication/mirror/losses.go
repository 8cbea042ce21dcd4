package mirror

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// maxLosses limits the losses that a Mirror remembers. Each report reads the storage for each.
const maxLosses = 200

// errVanished means that a cached tag has vanished upstream.
var errVanished = errors.New("the upstream registry no longer has the tag")

// Loss is an image that upstream no longer serves, and of which the cache may hold the last copy.
type Loss struct {
	// Image has the stored name and the digest. Its tag is empty if a pull by digest was refused.
	Image images.ImageRef
	// IsRemoved is true if a refusal has removed the image, and false if its tag has vanished.
	IsRemoved bool
	// RestorableUntil is when a removed image may be erased.
	RestorableUntil time.Time
}

// losses holds the most recently observed losses, the latest last.
type losses struct {
	mu   sync.Mutex
	list []Loss
}

func (l *losses) add(loss Loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = slices.DeleteFunc(l.list, func(old Loss) bool { return old.Image == loss.Image })
	l.list = append(l.list[max(len(l.list)-maxLosses+1, 0):], loss)
}

func (l *losses) remove(isOver func(Loss) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = slices.DeleteFunc(l.list, isOver)
}

func (l *losses) all() []Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.list)
}

// isWithdrawn reports whether err is the 401 with which Docker Hub answers for a repository that
// has been deleted or made private. A rejected login causes a 401 too, but for every request.
func (m *Mirror) isWithdrawn(ctx context.Context, repository string, err error) bool {
	failed, isFailure := errors.AsType[*remote.Error](err)
	if !isFailure || failed.Status != http.StatusUnauthorized {
		return false
	}
	if failed.IsLoginRefused() { // AcceptsLogin also succeeds if upstream does not ask for the login.
		return m.up.CheckLogin(ctx) == nil
	}
	return m.up.AcceptsLogin(ctx, repository)
}

// noteVanished records that a cached tag has vanished. Tags of signatures are not worth a report.
func (m *Mirror) noteVanished(repository, tag string, cached digest.Digest) {
	m.warnDaily("the upstream registry no longer has a tag; keeping it as long as it is pulled or listed", repository, tag)
	if images.AttachedTo(tag) == "" {
		m.losses.add(Loss{Image: images.ImageRef{Repository: m.cache.name(repository), Tag: tag, Digest: cached}})
	}
}

// noteOffered records that upstream serves a tag.
func (m *Mirror) noteOffered(repository, tag string) {
	name := m.cache.name(repository)
	m.losses.remove(func(l Loss) bool { return !l.IsRemoved && l.Image.Repository == name && l.Image.Tag == tag })
}

// noteRemoved records that a refusal has removed a cached image. tag may be empty.
func (m *Mirror) noteRemoved(repository, tag string, cached digest.Digest) {
	m.losses.add(Loss{Image: images.ImageRef{Repository: m.cache.name(repository), Tag: tag, Digest: cached}, IsRemoved: true})
}

// Losses returns the losses that this process has noticed, and whose images can still be saved.
// They are sorted by name. isVisible selects repositories by their stored names. isFull is true if
// earlier losses may have been forgotten.
func (m *Mirror) Losses(ctx context.Context, isVisible func(repository string) bool) (current []Loss, isFull bool, err error) {
	all := m.losses.all()
	for _, noted := range all {
		if !isVisible(noted.Image.Repository) {
			continue
		}
		loss := noted
		var canBeSaved bool
		if loss.IsRemoved {
			loss.RestorableUntil, err = m.RestorableUntil(ctx, loss.Image.Repository, loss.Image.Digest)
			canBeSaved = loss.RestorableUntil.After(m.Now())
		} else {
			canBeSaved, err = m.isCachedAs(ctx, loss.Image)
		}
		switch {
		case err != nil:
			return nil, false, err
		case canBeSaved:
			current = append(current, loss)
		default:
			m.losses.remove(func(l Loss) bool { return l == noted })
		}
	}
	slices.SortFunc(current, func(a, b Loss) int { return strings.Compare(a.Image.String(), b.Image.String()) })
	return current, len(all) == maxLosses, nil
}

// Losses returns the results of Mirror.Losses for all upstream registries.
func (r *Registries) Losses(ctx context.Context, isVisible func(repository string) bool) (all []Loss, isAnyFull bool, _ error) {
	for _, m := range r.mirrors {
		list, isFull, err := m.Losses(ctx, isVisible)
		if err != nil {
			return nil, false, err
		}
		all = append(all, list...)
		isAnyFull = isAnyFull || isFull
	}
	return all, isAnyFull, nil
}

// isCachedAs reports whether an image's tag still points to it, and it has not become a local one.
func (m *Mirror) isCachedAs(ctx context.Context, image images.ImageRef) (bool, error) {
	cached, err := m.Store.Tagged(ctx, image.Repository, image.Tag)
	if errors.Is(err, images.ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return cached.Digest == image.Digest && !m.cache.isPushed(cached), nil
}
