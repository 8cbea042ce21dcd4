package mirror

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

// Waiting lists the new upstream images that are not served yet because of Options.Delay. A tag
// that has moved several times can have several waiting images. They are listed together, the
// oldest first. If repository is "", the list covers all repositories.
func (r *Registries) Waiting(ctx context.Context, repository string) ([]delay.Image, error) {
	list := []delay.Image{}
	for _, m := range r.mirrors {
		prefix := m.opt.Name + "/"
		if m.opt.Delay == 0 || repository != "" && !strings.HasPrefix(repository, prefix) {
			continue
		}
		if repository != "" {
			prefix = repository + ":"
		}
		tags, err := m.delayed.Waiting(ctx, prefix)
		if err != nil {
			return nil, err
		}
		for _, t := range tags {
			if !m.has(m.cache.upstreamName(t.Repository)) {
				continue
			}
			for _, c := range t.Prospects(m.delayRules()) {
				since := c.Since.UTC().Truncate(time.Second)
				list = append(list, delay.Image{
					Repository: t.Repository, Tag: t.Name, Digest: c.Digest, Served: t.Current(),
					Since: since, Until: since.Add(m.opt.Delay), Skipped: t.Skips(c, m.delayRules()),
				})
			}
		}
	}
	return list, nil
}

// ErrNotWaiting is returned by Release if the given image is not waiting for its delay to pass.
var ErrNotWaiting = errors.New("no such image waits; \"mirror waiting\" lists the waiting images")

// Release lets a tag serve a new image at once, instead of after Options.Delay, and moves the
// cached tag to that image. If image.Digest is "", it releases the image that the tag points to
// upstream. It returns the released digest, even if the download of the image then fails.
func (r *Registries) Release(ctx context.Context, image images.ImageRef) (digest.Digest, error) {
	if _, err := r.Mirrored(image.Repository); err != nil {
		return "", err
	}
	m, repository := r.find(ctx, image.Repository)
	repository = m.up.Name(repository)
	switch {
	case !m.isDelayed(image.Tag):
		return "", ErrNotWaiting
	case m.opt.ReadOnly:
		return "", errors.New("the registry is read-only")
	}
	d, err := m.release(ctx, repository, image.Tag, image.Digest)
	if err != nil {
		return "", err
	}
	if err := m.catchUp(ctx, repository, image.Tag); err != nil {
		return d, err
	}
	return d, m.held.err(repository, image.Tag)
}

func (m *Mirror) release(ctx context.Context, repository, tag string, d digest.Digest) (digest.Digest, error) {
	ctx, cancel := context.WithTimeout(ctx, newTagTimeout)
	defer cancel()
	if err := m.blocked(ctx, repository, tag, d); err != nil {
		return "", err
	}
	old, err := m.readDelayed(ctx, repository, tag)
	if err != nil {
		return "", err
	}
	if old.Current() == "" {
		if !old.Damaged || d != "" {
			return "", ErrNotWaiting
		}
		// The tag's delay state is damaged, and may have lost the digest to serve. Pulls cannot
		// recover from this, because treating the tag as new would skip the delay. An operator's
		// release is allowed to skip the delay, so serve upstream's current image.
		if d, err = m.resolve(ctx, repository, tag); err != nil {
			return "", err
		}
		return d, m.writeDelayed(ctx, old, old.Serve(d))
	}
	// Compare the tag with upstream first, because the stored state can be outdated. Since the last
	// comparison, the tag may have moved, or upstream may have withdrawn the image.
	now, err := m.advance(ctx, repository, tag)
	if err := errors.Join(err, now.upstreamErr); err != nil {
		return "", err
	}
	stored, err := m.readDelayed(ctx, repository, tag)
	if err != nil {
		return "", err
	}
	if d == "" {
		d = now.upstream
	}
	if d == stored.Current() {
		return d, nil
	}
	if err := m.blocked(ctx, repository, tag, d); err != nil {
		return "", err
	}
	if stored.Position(d) < 0 {
		return "", ErrNotWaiting
	}
	if _, err := m.resolve(ctx, repository, string(d)); err != nil {
		return "", fmt.Errorf("cannot confirm that the upstream registry still has %s: %w", d, err)
	}
	return d, m.writeDelayed(ctx, stored, stored.Serve(d))
}

// catchUp brings a cached tag in line with its delay state, by moving the tag to the image that
// should now be served. It waits until that image is downloaded.
func (m *Mirror) catchUp(ctx context.Context, repository, tag string) error {
	m.up.backoffs.Remove(repository + ":" + tag)
	now, err := m.newest(ctx, repository, images.ImageRef{Tag: tag})
	if err != nil {
		return err
	}
	return now.update.wait(ctx)
}
