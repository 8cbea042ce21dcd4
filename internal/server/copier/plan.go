package copier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// referrersPerRead is small, because a descriptor's annotations can be as large as a manifest.
const referrersPerRead = 16

// plan holds the state of one copy.
type plan struct {
	Request
	store *images.Store
	api   client

	root   *images.Manifest
	pushes []push // in order; an index follows its children
	result ops.Copied

	seen         map[digest.Digest]bool // the manifests that have a push
	unvisited    []digest.Digest        // the manifests whose attachments have yet to be added
	reads, bytes int
}

// push is the write of one manifest to the destination.
type push struct {
	manifest *images.Manifest
	blobs    []db.Reference // are mounted first
	tag      string         // "" for a push by digest
	// previous, if not nil, is the image that the tag must point to, or "" if it must not exist.
	previous *digest.Digest
}

// prepare reads the image with everything that belongs to it, and writes nothing.
func (p *plan) prepare(ctx context.Context) (err error) {
	if err := p.api.checkPush(ctx, p.Destination.Repository); err != nil {
		return err
	}
	if p.root, err = p.read(ctx, cmp.Or(string(p.Source.Digest), p.Source.Tag)); err != nil {
		return err
	}
	p.result = ops.Copied{Repository: p.Destination.Repository, Tag: p.Destination.Tag, Digest: p.root.Digest, DryRun: p.DryRun}
	for _, child := range p.root.Document().Manifests {
		if child.Platform != nil && child.Platform.OS != "unknown" {
			p.result.Platforms++
		}
	}
	if err := p.add(ctx, push{manifest: p.root}); err != nil {
		return err
	}
	for len(p.unvisited) > 0 {
		subject := p.unvisited[0]
		p.unvisited = p.unvisited[1:]
		if err := p.addReferrers(ctx, subject); err != nil {
			return err
		}
		for _, tag := range images.AttachedTags(subject) {
			if err := p.addAttachedTag(ctx, tag); err != nil {
				return err
			}
		}
	}
	if p.Destination.Tag == "" {
		return nil
	}
	return p.addRequestedTag(ctx)
}

// read pulls a manifest of the source by its tag or digest.
func (p *plan) read(ctx context.Context, reference string) (*images.Manifest, error) {
	m, err := p.api.pull(ctx, p.Source.Repository, reference, p.DryRun)
	if err != nil {
		return nil, err
	}
	p.reads++
	p.bytes += len(m.Content)
	if p.reads > maxManifests || p.bytes > maxBytes {
		const message = "the image and its attachments exceed the limit of %d manifests or %d MiB of manifests; copy it with ORAS"
		return nil, errorf(http.StatusRequestEntityTooLarge, message, maxManifests, maxBytes>>20)
	}
	return m, nil
}

// add plans a push, after those of the manifest's children.
func (p *plan) add(ctx context.Context, next push) error {
	if m := next.manifest; !p.seen[m.Digest] {
		p.seen[m.Digest] = true
		p.unvisited = append(p.unvisited, m.Digest)
		for _, r := range m.Document().References {
			isBlob, err := p.addChild(ctx, r)
			if err != nil {
				return err
			}
			if isBlob {
				next.blobs = append(next.blobs, r)
			}
		}
	}
	p.pushes = append(p.pushes, next)
	return nil
}

// addChild plans the push of a reference, unless that is a blob. BuildKit lists blobs in indexes.
func (p *plan) addChild(ctx context.Context, r db.Reference) (isBlob bool, err error) {
	if !r.Child || p.seen[r.Digest] {
		return !r.Child, nil
	}
	m, err := p.read(ctx, string(r.Digest))
	if isNotFound(err) && !db.IsManifestType(r.MediaType) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if images.IsBuildKitAttestation(m.Document()) {
		p.result.Attachments++
	}
	return false, p.add(ctx, push{manifest: m})
}

func (p *plan) addReferrers(ctx context.Context, subject digest.Digest) error {
	var after digest.Digest
	for {
		page, more, err := p.store.Referrers(ctx, p.Source.Repository, subject, "", after, referrersPerRead)
		if err != nil {
			return err
		}
		for _, referrer := range page {
			after = referrer.Digest
			if p.seen[referrer.Digest] {
				continue
			}
			m, err := p.read(ctx, string(referrer.Digest))
			if err != nil {
				return err
			}
			p.result.Attachments++
			if err := p.add(ctx, push{manifest: m}); err != nil {
				return err
			}
		}
		if !more || len(page) == 0 {
			return nil
		}
	}
}

// addAttachedTag plans the push of an attached tag, if the source has it, and if the destination
// loses nothing by it.
func (p *plan) addAttachedTag(ctx context.Context, tag string) error {
	// The API would answer 404 for a damaged manifest too, and the copy would silently lack it.
	if d, err := p.target(ctx, p.Source.Repository, tag); err != nil || d == "" {
		return err
	}
	m, err := p.read(ctx, tag)
	if err != nil {
		return err
	}
	previous, err := p.target(ctx, p.Destination.Repository, tag)
	if err != nil {
		return err
	}
	if previous != "" && previous != m.Digest {
		extends, err := p.store.ExtendsAttachments(ctx, p.Destination.Repository, tag, previous, m)
		if err != nil {
			return err
		}
		if !extends {
			p.result.Kept = append(p.result.Kept, tag)
			return nil
		}
	}
	if !p.seen[m.Digest] {
		p.result.Attachments++
	}
	return p.add(ctx, push{manifest: m, tag: tag, previous: &previous})
}

// addRequestedTag plans the last push.
func (p *plan) addRequestedTag(ctx context.Context) error {
	to := p.Destination
	previous, err := p.target(ctx, to.Repository, to.Tag)
	if err != nil {
		return err
	}
	if previous != "" && previous != p.root.Digest {
		// The push would be refused too, but only after the other manifests were written.
		if rule := p.store.Rules().ImmutableTag(to.Repository, to.Tag); rule != nil {
			return &images.PolicyError{Rule: rule.Name, Message: fmt.Sprintf("rule %q: tag %s is immutable and has another image; copy to another tag", rule.Name, to)}
		}
		if p.Replaces != nil && *p.Replaces != previous {
			return errorf(http.StatusPreconditionFailed, "%s was set to another image meanwhile; start the copy again", to)
		}
		p.result.Previous = previous
	}
	// Without attachments, a single push stores the image and sets its tag.
	if last := p.pushes[len(p.pushes)-1]; last.manifest != p.root {
		p.pushes = append(p.pushes, push{manifest: p.root})
	}
	last := &p.pushes[len(p.pushes)-1]
	last.tag = to.Tag
	if p.Replaces != nil {
		last.previous = &previous
	}
	return nil
}

// target returns the digest that a tag points to, or "" if the tag does not exist.
func (p *plan) target(ctx context.Context, repository, tag string) (digest.Digest, error) {
	t, err := p.store.Tag(ctx, repository, tag)
	if errors.Is(err, images.ErrTagUnknown) {
		return "", nil
	}
	return t.Digest, err
}

// execute performs the planned pushes.
func (p *plan) execute(ctx context.Context) error {
	mounted := make(map[digest.Digest]bool)
	for _, next := range p.pushes {
		for _, blob := range next.blobs {
			if mounted[blob.Digest] {
				continue
			}
			exists, err := p.api.mount(ctx, p.Destination.Repository, p.Source.Repository, blob.Digest)
			if err != nil {
				return err
			}
			if !exists && !blob.Optional {
				return errorf(http.StatusNotFound, "%s@%s is missing or damaged; push the image to the source again", p.Source.Repository, blob.Digest)
			}
			mounted[blob.Digest] = exists
		}
		if err := p.api.push(ctx, p.Destination.Repository, next); err != nil {
			return err
		}
	}
	return nil
}
