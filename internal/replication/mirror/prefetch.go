package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// prefetchInterval is how often prefetched images are compared with upstream, unless
	// Options.CheckInterval is longer. Failures are retried with exponential backoff, starting at
	// prefetchRetry.
	prefetchInterval = 5 * time.Minute
	prefetchRetry    = time.Minute
)

// Prefetch fetches images in the background, and fetches them again whenever their tags move, until
// Close is called. Each upstream registry has its own goroutine, so a slow registry does not delay
// the others.
func (r *Registries) Prefetch(list []Pull) error {
	of := make(map[*mirrored][]Pull)
	for _, p := range list {
		if _, err := r.Mirrored(p.Repository); err != nil {
			return err
		}
		m, name := r.find(context.Background(), p.Repository)
		p.Repository = m.up.Name(name)
		of[m] = append(of[m], p)
	}
	for m, list := range of {
		m.background(func(ctx context.Context) { m.prefetch(ctx, list) })
	}
	return nil
}

func (m *Mirror) prefetch(ctx context.Context, list []Pull) {
	reasons := make(map[string]string) // the last error of each image, to log it only once
	retry := prefetchRetry
	for {
		pause, failure := max(prefetchInterval, m.opt.CheckInterval), error(nil)
		// Fetch the images in random order. The members of a cluster all run this loop, and a
		// random order makes them start with different images instead of downloading the same one.
		for _, i := range rand.Perm(len(list)) {
			p := &list[i]
			done, err := m.pull(ctx, p.Repository, *p)
			name := m.cache.name(p.String())
			switch {
			case ctx.Err() != nil:
				return
			case errors.Is(err, errVanished): // It is reported as a loss.
				m.keepVanished(ctx, p)
				continue
			case err != nil:
				failure = fmt.Errorf("%s: %w", name, err)
				if reasons[name] != err.Error() {
					m.opt.Logger.Warn("cannot fetch an image of mirror.images; will try again", "image", name, "error", err)
				}
				reasons[name] = err.Error()
				continue
			case done.Digest != p.last:
				m.opt.Logger.Info("fetched an image of mirror.images", "image", name, "digest", done.Digest, "bytes", done.Size)
			}
			delete(reasons, name)
			p.last = done.Digest
			for _, d := range slices.Concat([]digest.Digest{done.Digest}, done.Manifests) {
				// Record a pull, so that no retention rule deletes the image as unused, only for it
				// to be downloaded again by the next prefetch.
				m.cache.pulled(p.Repository, d)
			}
		}
		m.Tasks().TaskFor("mirror-prefetch", m.opt.Name).Report(ctx, failure)
		if failure == nil {
			retry = prefetchRetry
		} else if retry < pause {
			pause, retry = retry, 2*retry
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}

// keepVanished records a pull of a listed tag that has vanished, for retention rules.
func (m *Mirror) keepVanished(ctx context.Context, p *Pull) {
	if cached, err := m.cache.tagged(ctx, p.Repository, cmp.Or(p.Tag, "latest")); err == nil {
		m.cache.pulled(p.Repository, cached.Digest)
	}
}
