package imageadmin

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// IsCached reports whether a stored repository belongs to the cache.
func (o Operator) IsCached(repository string) bool { return o.resolve(repository).Mirrored }

// isBlocked reports whether a pull of a tag or, if that is "", of a digest gets a block's refusal.
func (o Operator) isBlocked(ctx context.Context, blocks *denylist.List, repository, tag string, d digest.Digest) bool {
	if blocks.IsEmpty() || d == "" {
		return false
	}
	// An unreadable image is judged by its digest, because it must stay in the lists.
	e, _ := o.Store.Judge(blocks).OfDigest(ctx, denylist.Place{Repository: repository, Tag: tag, IsCached: o.IsCached(repository)}, d)
	return e != nil
}

// MarkBlocked sets the field Blocked of a repository's untagged images.
func (o Operator) MarkBlocked(ctx context.Context, repository string, list []untagged.Image) error {
	if len(list) == 0 {
		return nil
	}
	blocks, err := o.denylist(ctx)
	for i, image := range list {
		list[i].Blocked = o.isBlocked(ctx, blocks, repository, "", image.Digest)
	}
	return err
}

// denylist returns what pulls are judged by. An unreadable list must not stop a listing.
func (o Operator) denylist(ctx context.Context) (*denylist.List, error) {
	l, err := o.Store.StoredDenylist(ctx)
	if kv.IsUnreadable(err) {
		return o.Store.Denylist(ctx), nil
	}
	return l, err
}
