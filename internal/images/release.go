package images

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// immutableTagOf returns an immutable tag of a manifest or of an index that lists it, or "".
func (s *Store) immutableTagOf(ctx context.Context, repository string, d digest.Digest) (string, error) {
	backrefs, err := s.db.Users(ctx, db.Majority, db.Object{Repository: repository, Digest: d})
	if err != nil {
		return "", err
	}
	for _, name := range append(backrefs.Names(db.ManifestUser), d.String()) {
		tags, err := s.db.CurrentTags(ctx, repository, digest.Digest(name))
		if err != nil {
			return "", err
		}
		for _, tag := range tags {
			if s.Immutable(repository, tag) {
				return tag, nil
			}
		}
	}
	return "", nil
}

// MaxSignatures is how many signatures of one manifest, such as cosign's sha256-HEX.sig, are
// verified. The newest ones count.
const MaxSignatures = 32

// signedRelease returns an immutable tag of the image whose signatures the tag holds, and the name
// of its rule. It returns "" if there is none.
func (p *put) signedRelease(ctx context.Context, tag string) (release, ruleName string, err error) {
	s, image := p.store, AttachedTo(tag)
	if image == "" || !strings.HasSuffix(tag, ".sig") || !s.Rules().MayHaveImmutable(p.repository) {
		return "", "", nil
	}
	release, err = s.immutableTagOf(ctx, p.repository, image)
	if err != nil {
		return "", "", err
	}
	rule := s.Rules().ImmutableTag(p.repository, release)
	if release == "" || rule == nil {
		return "", "", nil
	}
	return release, rule.Name, nil
}

// obeysSignatures is false for an undelete, which is judged by the tag that it names.
func (p *put) obeysSignatures() bool {
	return p.restore == nil && p.gate().actor.Obeys(permit.Signatures)
}

// checkSignatureCount keeps a client from hiding the signature of a release behind newer ones,
// after which a pull rule would refuse the release.
func (p *put) checkSignatureCount(ctx context.Context, tag string) error {
	if !p.obeysSignatures() || len(p.doc.Layers) <= MaxSignatures {
		return nil
	}
	release, rule, err := p.signedRelease(ctx, tag)
	if err != nil {
		return err
	}
	if release == "" {
		return nil
	}
	const text = "rule %q: %s:%s would hold %d signatures of the immutable tag %s, but only %d are verified; sign with referrers, or have an administrator remove signatures"
	return &db.PolicyError{Rule: rule, Message: fmt.Sprintf(text, rule, p.repository, tag, len(p.doc.Layers), release, MaxSignatures)}
}

// checkKeepsSignatures keeps all but administrators from dropping an entry from the signature tag
// of a release.
func (p *put) checkKeepsSignatures(ctx context.Context, t *db.Tag) error {
	if !p.obeysSignatures() || p.IsAdmin || t.Digest == "" {
		return nil
	}
	release, rule, err := p.signedRelease(ctx, t.Name)
	if err != nil {
		return err
	}
	if release == "" {
		return nil
	}
	extends, err := p.store.extends(ctx, p.repository, t.Name, t.Digest, p.Content, p.doc)
	if err != nil {
		return err
	}
	if extends && appendOnly(t.Name, p.Digest, p.doc) {
		return nil
	}
	const text = "rule %q: %s:%s holds signatures of the immutable tag %s; signatures can be added, but replacing them requires the admin permission"
	return &db.PolicyError{Rule: rule, Message: fmt.Sprintf(text, rule, p.repository, t.Name, release)}
}

// checkSignatureRemoval returns a *PolicyError if a tag or a digest names the signature of an image
// with an immutable tag. Only an administrator may delete such a signature, because pull rules
// would then refuse the image.
func (g *Gate) checkSignatureRemoval(ctx context.Context, ref ImageRef) error {
	s := g.store
	if !g.actor.Obeys(permit.Signatures) || g.actor.IsAdmin || !s.Rules().MayHaveImmutable(ref.Repository) {
		return nil
	}
	signed, err := s.signedBy(ctx, ref)
	if errors.Is(err, ErrTagUnknown) || errors.Is(err, ErrManifestUnknown) {
		return nil // The deletion reports it.
	}
	if err != nil {
		return err
	}
	for _, image := range signed {
		tag, err := s.immutableTagOf(ctx, ref.Repository, image)
		if err != nil {
			return err
		}
		if rule := s.Rules().ImmutableTag(ref.Repository, tag); tag != "" && rule != nil {
			const text = "rule %q: %s is a signature of the immutable tag %s, so deleting or replacing it requires the admin permission"
			return &PolicyError{Rule: rule.Name, Kept: true, Message: fmt.Sprintf(text, rule.Name, ref, tag)}
		}
	}
	return nil
}

// signedBy returns the images for which a manifest is stored as a signature.
func (s *Store) signedBy(ctx context.Context, ref ImageRef) (signed []digest.Digest, err error) {
	if ref.Tag != "" {
		t, err := s.Tag(ctx, ref.Repository, ref.Tag)
		if err != nil {
			return nil, err
		}
		ref.Digest = t.Digest
	}
	m, err := s.Manifest(ctx, ref.Repository, ref.Digest)
	if err != nil {
		return nil, err
	}
	if m.Subject != "" && IsSignatureType(m.ArtifactType) {
		signed = append(signed, m.Subject)
	}
	isSignature := func(tag string) bool { return AttachedTo(tag) != "" && strings.HasSuffix(tag, ".sig") }
	tags, err := s.SelectedTags(ctx, ref.Repository, ref.Digest, isSignature)
	for _, tag := range tags {
		signed = append(signed, AttachedTo(tag))
	}
	return signed, err
}

// These are the artifact types of the referrers that hold signatures.
const (
	TypeCosignReferrer = "application/vnd.dev.cosign.artifact.sig.v1+json"
	TypeBundle         = "application/vnd.dev.sigstore.bundle" // a prefix; a version follows it
	TypeNotation       = "application/vnd.cncf.notary.signature"
)

// IsSignatureType reports whether a referrer with this artifact type may hold a signature.
func IsSignatureType(artifactType string) bool {
	return artifactType == TypeCosignReferrer || artifactType == TypeNotation || strings.HasPrefix(artifactType, TypeBundle)
}
