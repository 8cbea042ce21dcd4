package images

import (
	"context"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// An attached tag is named after the digest of the image that it belongs to:
//
//   - sha256-HEX.sig, .att, and .sbom hold cosign's signatures, attestations, and SBOMs in the
//     format that predates referrers.
//   - sha256-HEX holds an index of the image's referrers, if the image was copied from a registry
//     without the referrers API.
//
// Attached tags are deleted and restored with their image. Retention rules and tag counts ignore
// them. The manifests that they point to are treated like referrers: they are removed once the
// image can no longer be restored and nothing else needs them.
//
// A digest tag is a tag sha256-HEX that points to the image itself. oc-mirror sets it as an image's
// only name (see OnlyNames), and "cosign copy" as a by-product. holds.go says what it keeps.

var cosignSuffixes = []string{".sig", ".att", ".sbom"}

// DigestTag returns the digest d in the form of a tag name, such as sha256-HEX. The names of all
// tags that are attached to the manifest d begin with this name.
func DigestTag(d digest.Digest) string { return d.Algorithm().String() + "-" + d.Encoded() }

// CosignTags returns the tags under which cosign attaches documents to a manifest.
func CosignTags(d digest.Digest) (names []string) {
	for _, suffix := range cosignSuffixes {
		if name := DigestTag(d) + suffix; CheckTag(name) == nil { // sha512 makes the name too long
			names = append(names, name)
		}
	}
	return names
}

// AttachedTags returns the names of all tags that can be attached to a manifest.
func AttachedTags(d digest.Digest) []string {
	names := CosignTags(d)
	if CheckTag(DigestTag(d)) == nil {
		names = append(names, DigestTag(d))
	}
	return names
}

// AttachedTo returns the digest in the name of an attached tag, such as sha256:HEX for the tag
// sha256-HEX.sig. It returns "" for an ordinary tag.
func AttachedTo(tag string) digest.Digest {
	name, suffix, dotted := strings.Cut(tag, ".")
	algorithm, hash, ok := strings.Cut(name, "-")
	if !ok || !strings.HasPrefix(algorithm, "sha") || dotted && !slices.Contains(cosignSuffixes, "."+suffix) {
		return ""
	}
	if d := digest.NewDigestFromEncoded(digest.Algorithm(algorithm), hash); d.Validate() == nil {
		return d
	}
	return ""
}

// GoesWithImage reports whether a tag that points to the manifest d is its mutable digest tag. Such
// a tag does not prevent the deletion of the image with its last other tag.
func (s *Store) GoesWithImage(repository, tag string, d digest.Digest) bool {
	return tag == DigestTag(d) && !s.Immutable(repository, tag)
}

// untagAllAttached deletes the attached tags of the deleted manifest d. rec is the manifest's
// record, and tags is the repository's tag list. The caller must have read both after the
// deletion.
func (s *Store) untagAllAttached(ctx context.Context, repository string, d digest.Digest, rec *format.Record, tags *store.List, actor string) error {
	for _, name := range AttachedTags(d) {
		if !tags.Has(name) {
			continue
		}
		if err := s.untagAttached(ctx, repository, name, d, rec, actor); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) untagAttached(ctx context.Context, repository, tag string, d digest.Digest, rec *format.Record, actor string) error {
	// A client may be pushing the image again, and the tag of that push must be kept. So read the
	// tag first, and the image's manifest second. A push writes them in the opposite order, so if
	// the tag is from a new push, the manifest's record has changed too.
	t, err := s.db.ReadTag(ctx, repository, tag)
	if err != nil {
		return err
	}
	if t.Digest == "" {
		return nil
	}
	now, err := s.records.Read(ctx, rec.Name)
	if err != nil {
		return err
	}
	if now == nil || now.Timestamp != rec.Timestamp {
		return nil
	}
	if db.WasMirrored(rec) {
		// A mirrored image can be fetched from upstream again, but an attachment that a client has
		// pushed cannot. Keep the tag of such an attachment.
		attached, err := s.records.Read(ctx, db.ManifestKey(repository, t.Digest))
		if err != nil {
			return err
		}
		if db.Visible(attached) && !db.WasMirrored(attached) {
			return nil
		}
	}
	reviews := []db.Review{{Kind: db.ReviewManifest, Repository: repository, Digest: t.Digest}}
	// Have garbage collection also review the manifests that the tag pointed to earlier. There may
	// be many, because cosign moves the tag to a new manifest each time it adds a signature.
	for _, c := range t.History {
		if c.Digest != "" {
			reviews = append(reviews, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: c.Digest})
		}
	}
	if err := s.db.ScheduleReviews(ctx, s.records.Now(), reviews...); err != nil {
		return err
	}
	change := db.TagChange{By: actor, With: d, Version: db.DeletedVersion(rec).Step(0)}
	return s.untag(ctx, repository, t, change, t.Record.Timestamp.Step(db.StepDeleted))
}
