package mirror

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// probeTimeout limits how long CheckUpstream waits for a response.
	probeTimeout = 5 * time.Second
	// probeTTL is how long CheckUpstream remembers that upstream has an image.
	probeTTL = time.Hour
)

// Prober predicts whether the pull of a mirrored image would fail, without fetching the image.
type Prober interface {
	// CheckBlocked fails if an operator has blocked the image's repository, tag, or digest.
	CheckBlocked(ctx context.Context, image images.ImageRef) error
	// CheckUpstream fails unless upstream offers the image. A HEAD request normally suffices, which
	// does not count towards pull limits.
	CheckUpstream(ctx context.Context, image images.ImageRef) error
}

// CheckBlocked implements Prober.
func (m *Mirror) CheckBlocked(ctx context.Context, image images.ImageRef) error {
	repository := m.up.Name(image.Repository)
	l, err := m.CacheDenylist(ctx)
	if err != nil {
		return err
	}
	if image.Tag != "" && !l.IsEmpty() {
		if d, ok := m.blockedTags.Get(repository + ":" + image.Tag); ok {
			image.Digest = d
		} else if cached, err := m.cache.tagged(ctx, repository, image.Tag); err == nil {
			image.Digest = cached.Digest
		}
	}
	return m.blockedImage(ctx, repository, image.Tag, image.Digest)
}

// CheckUpstream implements Prober.
func (m *Mirror) CheckUpstream(ctx context.Context, image images.ImageRef) error {
	key := "probe " + image.String()
	repository := m.up.Name(image.Repository)
	if _, failed := m.up.isBackingOff(key); failed {
		return m.up.Failed(errBackingOff)
	}
	if d, isRecent := m.probed.Get(key); isRecent {
		return m.blocked(ctx, repository, "", d)
	}
	d, err := m.coalesce(ctx, probeTimeout, key, func(ctx context.Context) (any, error) {
		d, err := m.upstreamDigest(ctx, repository, cmp.Or(string(image.Digest), image.Tag))
		if err == nil {
			m.probed.Put(key, d, probeTTL)
		}
		return d, m.unlessOutage(ctx, err)
	})
	switch {
	case errors.Is(err, remote.ErrNotFound):
		return errors.New("the upstream registry no longer has it")
	case err != nil:
		return err
	}
	return m.blocked(ctx, repository, "", d.(digest.Digest))
}

func (m *Mirror) upstreamDigest(ctx context.Context, repository, reference string) (digest.Digest, error) {
	d, err := m.up.Resolve(ctx, repository, reference)
	if err != nil {
		return d, err
	}
	if d != "" {
		return d, nil
	}
	got, err := m.up.Manifest(ctx, repository, reference, m.opt.MaxManifest)
	if err != nil {
		return "", err
	}
	return got.Digest, nil
}

// CheckBlocked implements Prober.
func (r *Registries) CheckBlocked(ctx context.Context, image images.ImageRef) error {
	return r.probe(ctx, image, (*Mirror).CheckBlocked)
}

// CheckUpstream implements Prober.
func (r *Registries) CheckUpstream(ctx context.Context, image images.ImageRef) error {
	return r.probe(ctx, image, (*Mirror).CheckUpstream)
}

func (r *Registries) probe(ctx context.Context, image images.ImageRef, check func(*Mirror, context.Context, images.ImageRef) error) error {
	if _, err := r.Mirrored(image.Repository); err != nil {
		return err
	}
	m, name := r.find(ctx, image.Repository)
	image.Repository = name
	return check(m.Mirror, ctx, image)
}
