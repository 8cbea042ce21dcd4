package images

import (
	"context"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// ImmutableTagOf returns an immutable tag of a manifest or of an index that lists it, or "".
func (s *Store) ImmutableTagOf(ctx context.Context, repository string, d digest.Digest) (string, error) {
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
	release, err = s.ImmutableTagOf(ctx, p.repository, image)
	if err != nil {
		return "", "", err
	}
	rule := s.Rules().ImmutableTag(p.repository, release)
	if release == "" || rule == nil {
		return "", "", nil
	}
	return release, rule.Name, nil
}

// checkSignatureCount keeps a client from hiding the signature of a release behind newer ones,
// after which a pull rule would refuse the release.
func (p *put) checkSignatureCount(ctx context.Context, tag string) error {
	if !p.fromClient() || len(p.doc.Layers) <= MaxSignatures {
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

// checkKeepsSignatures enforces PutManifest.KeepsSignatures for a tag that the request moves.
func (p *put) checkKeepsSignatures(ctx context.Context, t *db.Tag) error {
	if !p.KeepsSignatures || t.Digest == "" {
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
