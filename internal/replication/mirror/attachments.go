package mirror

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// maxPendingAttachments limits the number of images that wait for their attachments to be
	// fetched in the background. The attachments of further images are fetched only when a client
	// asks for them.
	maxPendingAttachments = 1000
	// maxReferrers limits the number of referrers that are fetched for an image. maxAttachment
	// limits the size of each blob of these referrers, in bytes.
	maxReferrers  = 50
	maxAttachment = 16 << 20
)

// attachments fetches the signatures, SBOMs and attestations of pulled images, so that the images
// can be verified during an outage.
type attachments struct {
	m       *Mirror
	mu      sync.Mutex
	queue   []attachment
	running bool
}

type attachment struct {
	repository string
	digest     digest.Digest
}

// add queues an image, so that its signatures, SBOMs and attestations are fetched in the
// background.
func (c *attachments) add(repository string, d digest.Digest) {
	if c.m.cache.origin == "" || c.m.opt.ReadOnly {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.queue) >= maxPendingAttachments {
		return
	}
	c.queue = append(c.queue, attachment{repository, d})
	if !c.running {
		c.running = c.m.background(c.run)
	}
}

func (c *attachments) run(ctx context.Context) {
	for {
		c.mu.Lock()
		if len(c.queue) == 0 || ctx.Err() != nil {
			c.running = false
			c.mu.Unlock()
			return
		}
		next := c.queue[0]
		c.queue = c.queue[1:]
		c.mu.Unlock()
		if err := c.fetch(ctx, next.repository, next.digest, images.CosignTags(next.digest)); err != nil && ctx.Err() == nil {
			c.m.opt.Logger.Debug("cannot fetch the signatures of an image", "repository", next.repository, "digest", next.digest, "error", err)
		}
	}
}

// fetchAll stores everything that is attached to an image, and the signatures of its platforms,
// for which Podman and CRI-O look.
func (c *attachments) fetchAll(ctx context.Context, repository string, image digest.Digest, platforms []*images.Manifest) error {
	if err := c.fetch(ctx, repository, image, images.CosignTags(image)); err != nil {
		return err
	}
	for _, p := range platforms {
		tags := slices.DeleteFunc(images.CosignTags(p.Digest), func(tag string) bool { return !strings.HasSuffix(tag, ".sig") })
		if err := c.fetch(ctx, repository, p.Digest, tags); err != nil {
			return err
		}
	}
	return nil
}

// fetch stores an image's referrers, and those of the given attached tags that exist.
func (c *attachments) fetch(ctx context.Context, repository string, d digest.Digest, tags []string) error {
	ctx = context.WithValue(ctx, ignoreAbsences{}, true)
	referrers, _, err := c.m.Referrers(ctx, repository, d, "", "", maxReferrers)
	if err != nil {
		return err
	}
	for _, r := range referrers {
		m, err := c.m.manifest(ctx, repository, r.Digest)
		if err != nil {
			return err
		}
		if err := c.m.fetchBlobs(ctx, repository, m, maxAttachment); err != nil {
			return err
		}
	}
	for _, tag := range tags {
		m, err := c.m.Tagged(ctx, repository, tag)
		if errors.Is(err, images.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			return err
		}
		if err := c.m.fetchBlobs(ctx, repository, m, maxAttachment); err != nil {
			return err
		}
	}
	return nil
}
