package web

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// maxOtherTags limits how many tags of one image are read.
const maxOtherTags = 20

// OtherTags are the tags of an image, except for the tag that the page is about.
type OtherTags struct {
	Tags     []string `json:"other_tags,omitempty"` // the other tags of the image, versions first
	MoreTags bool     `json:"more_tags,omitempty"`  // the image may have further tags
}

func tagsExcept(tag string, all images.TagNames) OtherTags {
	others := slices.DeleteFunc(slices.Clone(all.Names), func(name string) bool { return name == tag })
	return OtherTags{Tags: others, MoreTags: all.More}
}

func (h *Handler) otherTags(ctx context.Context, image imageRef) (OtherTags, error) {
	tags, err := h.opt.Images.TagsOf(ctx, image.repository, maxOtherTags, image.digest)
	return tagsExcept(image.tag, tags[image.digest]), err
}

// versionKey identifies an image in one state of its repository, so that pushing or deleting a tag
// outdates the cached version.
type versionKey struct {
	repository string
	digest     digest.Digest
	tags       int
	pushed     int64
}

// maxVersions is the capacity of the cache of versions.
const maxVersions = 10_000

// versionOf is like highestVersion, but caches the result.
func (h *Handler) versionOf(ctx context.Context, row *Repository, d digest.Digest) (string, error) {
	key := versionKey{repository: row.Name, digest: d, tags: row.Tags, pushed: row.Pushed.UnixNano()}
	version, known := h.versions.Get(key)
	if known {
		return version, nil
	}
	version, err := h.highestVersion(ctx, row.Name, d)
	if err != nil {
		return "", err
	}
	h.versions.Put(key, version, 1)
	return version, nil
}

// highestVersion returns the highest version among the tags of an image, or "" if there is none.
func (h *Handler) highestVersion(ctx context.Context, repository string, d digest.Digest) (string, error) {
	tags, err := h.opt.Images.TagsOf(ctx, repository, maxOtherTags, d)
	if err != nil {
		return "", err
	}
	if names := tags[d].Names; len(names) > 0 && images.IsVersion(names[0]) {
		return names[0], nil
	}
	return "", nil
}
