package mirror

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// maxReferrers limits the number of referrers that are fetched for an image. maxAttachment
	// limits the size of each blob of these referrers, in bytes.
	maxReferrers  = 50
	maxAttachment = 16 << 20
)

// attachments fetches the signatures, SBOMs and attestations of pulled images, so that the images
// can be verified during an outage.
type attachments struct {
	m     *Mirror
	queue fetchQueue
}

// add queues an image, so that its signatures, SBOMs and attestations are fetched in the
// background.
func (c *attachments) add(repository string, d digest.Digest) {
	if c.m.cache.origin != "" {
		c.queue.add(repository, d)
	}
}

// fetchOwn stores everything that is attached to an image itself.
func (c *attachments) fetchOwn(ctx context.Context, repository string, image digest.Digest) error {
	return c.fetch(ctx, repository, image, images.CosignTags(image))
}

// fetchAll stores everything that is attached to an image, and the signatures of its platforms,
// for which Podman and CRI-O look.
func (c *attachments) fetchAll(ctx context.Context, repository string, image digest.Digest, platforms []*images.Manifest) error {
	if err := c.fetchOwn(ctx, repository, image); err != nil {
		return err
	}
	for _, p := range platforms {
		if err := c.fetch(ctx, repository, p.Digest, signatureTags(p.Digest)); err != nil {
			return err
		}
	}
	return nil
}

// signatureTags returns the attached tags that can hold an image's signatures.
func signatureTags(image digest.Digest) []string {
	return slices.DeleteFunc(images.CosignTags(image), func(tag string) bool { return !strings.HasSuffix(tag, ".sig") })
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
