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

// checkKeepsSignatures enforces PutManifest.KeepsSignatures for a tag that the request moves.
func (p *put) checkKeepsSignatures(ctx context.Context, t *db.Tag) error {
	s, image := p.store, AttachedTo(t.Name)
	replacesSignatures := t.Digest != "" && image != "" && strings.HasSuffix(t.Name, ".sig")
	if !p.KeepsSignatures || !replacesSignatures || !s.Rules().MayHaveImmutable(p.repository) {
		return nil
	}
	release, err := s.ImmutableTagOf(ctx, p.repository, image)
	if err != nil {
		return err
	}
	rule := s.Rules().ImmutableTag(p.repository, release)
	if release == "" || rule == nil {
		return nil
	}
	extends, err := s.extends(ctx, p.repository, t.Name, t.Digest, p.Content, p.doc)
	if err != nil {
		return err
	}
	if extends && appendOnly(t.Name, p.Digest, p.doc) {
		return nil
	}
	const text = "rule %q: %s:%s holds signatures of the immutable tag %s; signatures can be added, but replacing them requires the admin permission"
	return &db.PolicyError{Rule: rule.Name, Message: fmt.Sprintf(text, rule.Name, p.repository, t.Name, release)}
}
