package imagestest

import (
	"context"

	"github.com/opencontainers/go-digest"
)

// Deleter is an *images.Store, or a fixture that embeds one.
type Deleter interface {
	DeleteManifest(ctx context.Context, repository string, d digest.Digest, user string) error
	DeleteTag(ctx context.Context, repository, tag, user string, only ...digest.Digest) error
}

// DeleteManifest deletes a manifest as an administrator's client does.
func DeleteManifest(ctx context.Context, s Deleter, repository string, d digest.Digest, user string) error {
	return s.DeleteManifest(ctx, repository, d, user)
}

// DeleteTag deletes a tag as an administrator's client does.
func DeleteTag(ctx context.Context, s Deleter, repository, tag, user string, only ...digest.Digest) error {
	return s.DeleteTag(ctx, repository, tag, user, only...)
}
