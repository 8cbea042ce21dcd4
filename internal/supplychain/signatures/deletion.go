package signatures

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// CheckDeletion returns an *images.PolicyError if a tag or a digest names the signature of an image
// with an immutable tag. Only an administrator may delete such a signature, because pull rules
// would then refuse the image.
func CheckDeletion(ctx context.Context, store *images.Store, ref images.ImageRef) error {
	if !store.Rules().MayHaveImmutable(ref.Repository) {
		return nil
	}
	signed, err := signedBy(ctx, store, ref)
	if errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown) {
		return nil // The deletion reports it.
	}
	if err != nil {
		return err
	}
	for _, image := range signed {
		tag, err := store.ImmutableTagOf(ctx, ref.Repository, image)
		if err != nil {
			return err
		}
		if rule := store.Rules().ImmutableTag(ref.Repository, tag); tag != "" && rule != nil {
			const text = "rule %q: %s is a signature of the immutable tag %s, so deleting or replacing it requires the admin permission"
			return &images.PolicyError{Rule: rule.Name, Kept: true, Message: fmt.Sprintf(text, rule.Name, ref, tag)}
		}
	}
	return nil
}

// signedBy returns the images for which a manifest is stored as a signature.
func signedBy(ctx context.Context, store *images.Store, ref images.ImageRef) (signed []digest.Digest, err error) {
	if ref.Tag != "" {
		t, err := store.Tag(ctx, ref.Repository, ref.Tag)
		if err != nil {
			return nil, err
		}
		ref.Digest = t.Digest
	}
	m, err := store.Manifest(ctx, ref.Repository, ref.Digest)
	if err != nil {
		return nil, err
	}
	if m.Subject != "" && IsSignatureType(m.ArtifactType) {
		signed = append(signed, m.Subject)
	}
	isSignature := func(tag string) bool { return images.AttachedTo(tag) != "" && LocationOfTag(tag) == InSignatureTag }
	tags, err := store.SelectedTags(ctx, ref.Repository, ref.Digest, isSignature)
	for _, tag := range tags {
		signed = append(signed, images.AttachedTo(tag))
	}
	return signed, err
}
