package imageadmin

import (
	"context"
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

var (
	shortDigest = regexp.MustCompile(`^[a-z0-9]+:[0-9a-f]{7,31}$`)
	bareDigest  = regexp.MustCompile(`^[0-9a-f]+$`)
)

// IsShort reports whether a digest is abbreviated.
func IsShort(d digest.Digest) bool { return shortDigest.MatchString(string(d)) }

// ParseReference parses REPOSITORY[:TAG][@DIGEST]. The digest may omit "sha256:". It may also be
// abbreviated, and the methods of Operator complete it. Errors have the kind Invalid.
func ParseReference(s string) (images.ImageRef, error) {
	name, d, hasDigest := strings.Cut(s, "@")
	name, tag, hasTag := strings.Cut(name, ":")
	image := images.ImageRef{Repository: name, Tag: tag, Digest: digest.Digest(d)}
	if bareDigest.MatchString(d) {
		image.Digest = digest.NewDigestFromEncoded(digest.SHA256, d)
	}
	if err := images.CheckRepository(name); err != nil {
		return image, Error{Invalid, err}
	}
	if err := images.CheckTag(tag); hasTag && err != nil {
		return image, Error{Invalid, err}
	}
	if err := image.Digest.Validate(); hasDigest && !IsShort(image.Digest) && err != nil {
		return image, errorf(Invalid, "%w: %.200q", err, d)
	}
	return image, nil
}

var errNoMatch = errors.New("no known digest has this prefix; give the full digest")

// Expand returns the only known digest that begins with an abbreviation.
func Expand(short digest.Digest, known []digest.Digest) (match digest.Digest, err error) {
	for _, d := range known {
		if !strings.HasPrefix(string(d), string(short)) {
			continue
		}
		if match != "" && match != d {
			return "", errorf(Invalid, "%s: several digests have this prefix, such as %s and %s; give the full digest", short, match, d)
		}
		match = d
	}
	if match == "" {
		return "", errorf(Invalid, "%s: %w", short, errNoMatch)
	}
	return match, nil
}

// expandFromHistory completes an image's digest from the history of its tag, or without a tag, from
// the deleted images.
func (o Operator) expandFromHistory(ctx context.Context, image images.ImageRef) (digest.Digest, error) {
	if !IsShort(image.Digest) {
		return image.Digest, nil
	}
	if image.Tag == "" {
		return expandFrom(ctx, image, o.deletedDigests)
	}
	versions, err := o.Store.History(ctx, image.Repository, image.Tag)
	if err != nil {
		return "", err
	}
	var known []digest.Digest
	for _, v := range versions {
		known = append(known, v.Digest)
	}
	return Expand(image.Digest, known)
}

// expandFromRepository completes an image's digest from the tagged images, or else from all
// manifests.
func (o Operator) expandFromRepository(ctx context.Context, image images.ImageRef) (digest.Digest, error) {
	if d, err := expandFrom(ctx, image, o.taggedDigests); !errors.Is(err, errNoMatch) {
		return d, err
	}
	return expandFrom(ctx, image, o.manifestDigests)
}

// ExpandDigest completes an image's digest from all manifests of its repository, including the
// deleted ones.
func (o Operator) ExpandDigest(ctx context.Context, image images.ImageRef) (digest.Digest, error) {
	return expandFrom(ctx, image, o.manifestDigests, o.deletedDigests)
}

type digestSource func(ctx context.Context, repository string) ([]digest.Digest, error)

func expandFrom(ctx context.Context, image images.ImageRef, sources ...digestSource) (digest.Digest, error) {
	if !IsShort(image.Digest) {
		return image.Digest, nil
	}
	var known []digest.Digest
	for _, source := range sources {
		found, err := source(ctx, image.Repository)
		if err != nil {
			return "", err
		}
		known = append(known, found...)
	}
	return Expand(image.Digest, known)
}

// deletedDigests relies on the pending review that every restorable manifest has.
func (o Operator) deletedDigests(ctx context.Context, repository string) (found []digest.Digest, err error) {
	err = gc.New(o.Store, gc.Options{}).EachPendingReview(ctx, []db.ReviewKind{db.ReviewManifest}, func(review db.Review) error {
		if review.Repository == repository {
			found = append(found, review.Digest)
		}
		return nil
	})
	return found, err
}

func (o Operator) taggedDigests(ctx context.Context, repository string) (found []digest.Digest, err error) {
	names, _, err := o.Store.Tags(ctx, repository, "", math.MaxInt)
	if err != nil {
		return nil, err
	}
	err = o.Store.EachTag(ctx, repository, names, func(t *images.Tag) { found = append(found, t.Digest) })
	return found, err
}

func (o Operator) manifestDigests(ctx context.Context, repository string) (found []digest.Digest, err error) {
	manifests, err := o.Store.ManifestSet(ctx, repository)
	if err != nil {
		return nil, err
	}
	return slices.Collect(manifests.All()), nil
}
