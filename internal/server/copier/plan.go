package copier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// referrersPerRead is small, because a descriptor's annotations can be as large as a manifest.
const referrersPerRead = 16

// plan holds the state of one copy.
type plan struct {
	Request
	store *images.Store
	rules *pullrules.Checker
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
	movesTag bool           // the tag is new, or has another image
	// previous, if not nil, is the image that the tag must point to, or "" if it must not exist.
	previous *digest.Digest
}

// prepare reads the image with everything that belongs to it, and writes nothing.
func (p *plan) prepare(ctx context.Context) (err error) {
	if p.root, err = p.read(ctx, cmp.Or(string(p.Source.Digest), p.Source.Tag)); err != nil {
		return err
	}
	p.result.Digest = p.root.Digest
	for _, child := range p.root.Document().Manifests {
		if ociindex.HasPlatform(child) {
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
		if err := p.addAttachedTags(ctx, subject); err != nil {
			return err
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
			isBlob, err := p.addChild(ctx, m, r)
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
func (p *plan) addChild(ctx context.Context, index *images.Manifest, r db.Reference) (isBlob bool, err error) {
	if !r.Child || p.seen[r.Digest] {
		return !r.Child, nil
	}
	m, err := p.read(ctx, string(r.Digest))
	if isNotFound(err) && !db.IsManifestType(r.MediaType) {
		return true, nil
	}
	if isNotFound(err) {
		const message = "%s lacks %s of the index %s; push the complete image to the source, or copy one platform by its digest"
		return false, errorf(http.StatusNotFound, message, p.Source.Repository, entryName(index, r.Digest), index.Digest)
	}
	if err != nil {
		return false, err
	}
	if images.IsBuildKitAttestation(m.Document()) {
		p.result.Attachments++
	}
	return false, p.add(ctx, push{manifest: m})
}

// entryName names a child of an index, with its platform if it has one.
func entryName(index *images.Manifest, child digest.Digest) string {
	for _, entry := range index.Document().Manifests {
		if entry.Digest == child && entry.Platform != nil {
			return fmt.Sprintf("the platform %.100q (%s)", images.PlatformName(entry.Platform), child)
		}
	}
	return "the manifest " + string(child)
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

// addAttachedTags plans the pushes of the attached tags that the source has for a manifest.
func (p *plan) addAttachedTags(ctx context.Context, subject digest.Digest) error {
	// The API would answer 404 for a damaged manifest too, and the copy would silently lack it.
	tags, err := p.store.ReadTags(ctx, p.Source.Repository, images.AttachedTags(subject))
	if err != nil {
		return err
	}
	for _, t := range tags {
		if t.Digest == "" || t.Name == p.Destination.Tag { // A requested digest tag is set last.
			continue
		}
		if err := p.addAttachedTag(ctx, t.Name); err != nil {
			return err
		}
	}
	return nil
}

// addAttachedTag plans the push of an attached tag, if the destination loses nothing by it.
func (p *plan) addAttachedTag(ctx context.Context, tag string) error {
	m, err := p.read(ctx, tag)
	if err != nil {
		return err
	}
	isStale, err := p.isStaleReferrersTag(ctx, tag, m)
	if err != nil {
		return err
	}
	if isStale {
		p.note("a referrers tag (sha256-…) was skipped, because it lists a manifest that the source lacks; the referrers that exist are copied")
		return nil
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
	if strings.HasSuffix(tag, ".sig") && p.Source.Repository != p.Destination.Repository {
		p.note("a signature in cosign's tag format names the repository in which it was made, so Podman and CRI-O may refuse the copy; " +
			"sign the copy too, or set signedIdentity in their policy.json")
	}
	return p.add(ctx, push{manifest: m, tag: tag, movesTag: previous != m.Digest, previous: &previous})
}

// isStaleReferrersTag reports whether the attached tag, which points to m, lists a referrer that
// the source lacks. Other registries keep such an entry after the referrer's deletion.
func (p *plan) isStaleReferrersTag(ctx context.Context, tag string, m *images.Manifest) (bool, error) {
	if p.seen[m.Digest] || tag != images.DigestTag(images.AttachedTo(tag)) {
		return false, nil
	}
	for _, entry := range m.Document().Manifests {
		if p.seen[entry.Digest] || !db.IsManifestType(entry.MediaType) {
			continue
		}
		_, err := p.store.Manifest(ctx, p.Source.Repository, entry.Digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

func (p *plan) note(text string) {
	if !slices.Contains(p.result.Notes, text) {
		p.result.Notes = append(p.result.Notes, text)
	}
}

// checkRequestedTag fails if the requested tag must not move, and otherwise sets result.Previous.
// It returns the tag's image, or "".
func (p *plan) checkRequestedTag(ctx context.Context) (digest.Digest, error) {
	to := p.Destination
	if to.Tag == "" {
		return "", nil
	}
	previous, err := p.target(ctx, to.Repository, to.Tag)
	if err != nil {
		return "", err
	}
	if previous == p.result.Digest {
		return previous, nil
	}
	if err := p.checkTagVersion(ctx); err != nil {
		return "", err
	}
	if previous == "" {
		return "", nil
	}
	// The push would be refused too, but only after the other manifests were written.
	if rule := p.store.Rules().ImmutableTag(to.Repository, to.Tag); rule != nil {
		return "", &images.PolicyError{Rule: rule.Name, Message: fmt.Sprintf("rule %q: tag %s is immutable and has another image; copy to another tag", rule.Name, to)}
	}
	if p.Replaces != nil && *p.Replaces != previous {
		return "", errorf(http.StatusPreconditionFailed, "%s was set to another image meanwhile; to replace that image, start the copy again", to)
	}
	p.result.Previous = previous
	return previous, nil
}

// checkTagVersion keeps a repeated request from undoing a rollback, which Replaces cannot see.
func (p *plan) checkTagVersion(ctx context.Context) error {
	if p.TagChanged == nil {
		return nil
	}
	changed, err := TagChanged(ctx, p.store, p.Destination.Repository, p.Destination.Tag)
	if err != nil {
		return err
	}
	if !changed.Equal(*p.TagChanged) {
		return errorf(http.StatusPreconditionFailed, "%s was changed meanwhile; to set it anyway, start the copy again", p.Destination)
	}
	return nil
}

// TagChanged returns when a tag was last set or deleted, or the zero time if it is unknown.
func TagChanged(ctx context.Context, store *images.Store, repository, tag string) (time.Time, error) {
	history, err := store.History(ctx, repository, tag)
	if errors.Is(err, images.ErrTagUnknown) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	return history[0].Set, nil
}

// addRequestedTag plans the last push.
func (p *plan) addRequestedTag(ctx context.Context) error {
	previous, err := p.checkRequestedTag(ctx)
	if err != nil {
		return err
	}
	// Without attachments or a condition, a single push stores the image and sets its tag.
	if p.IfAccepted || p.pushes[len(p.pushes)-1].manifest != p.root {
		p.pushes = append(p.pushes, push{manifest: p.root})
	}
	last := &p.pushes[len(p.pushes)-1]
	last.tag = p.Destination.Tag
	last.movesTag = previous != p.root.Digest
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

// execute performs planned pushes. On a single server, they share one sync.
func (p *plan) execute(ctx context.Context, pushes []push) error {
	if p.result.Unchanged {
		return nil
	}
	return p.store.Records().ShareSync(ctx, func(ctx context.Context) error {
		if err := p.mountAll(ctx, pushes); err != nil {
			return err
		}
		for _, next := range pushes {
			if err := p.write(ctx, next); err != nil {
				return err
			}
		}
		return nil
	})
}

// write pushes a manifest. Under IfAccepted, it skips one that the destination has and that gets no
// tag, because a request that had to wait has already copied it.
func (p *plan) write(ctx context.Context, next push) error {
	if p.IfAccepted && next.tag == "" {
		_, err := p.store.Manifest(ctx, p.Destination.Repository, next.manifest.Digest)
		if !errors.Is(err, images.ErrManifestUnknown) {
			return err
		}
	}
	return p.api.push(ctx, p.Destination.Repository, next)
}
