package imagestest

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// Gated is an *images.Store, or a fixture that embeds one.
type Gated interface {
	Gate(permit.Actor) *images.Gate
}

// AsAdmin returns the gate for an administrator's client.
func AsAdmin(s Gated, user string) *images.Gate {
	return s.Gate(permit.Actor{Way: permit.Client, Name: user, IsAdmin: true})
}

// DeleteManifest deletes a manifest as an administrator's client does.
func DeleteManifest(ctx context.Context, s Gated, repository string, d digest.Digest, user string) error {
	manifest, err := AsAdmin(s, user).PermitManifest(ctx, repository, d)
	if err != nil {
		return err
	}
	return manifest.Delete(ctx)
}

// DeleteTag deletes a tag as an administrator's client does.
func DeleteTag(ctx context.Context, s Gated, repository, name, user string, only ...digest.Digest) error {
	tag, err := AsAdmin(s, user).PermitTag(ctx, repository, name)
	if err == nil {
		_, err = tag.Delete(ctx, only...)
	}
	return err
}
