package mirror

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// AwaitBlocks waits until all registries that share a storage have read the current list of blocked
// images, so that none of them fetches a blocked image again.
func AwaitBlocks(ctx context.Context) error {
	return sleep.For(ctx, images.CacheDenylistTTL+time.Second) // One second is allowed for reading the list.
}

// placeOf returns the place of a repository that is named as upstream names it.
func (m *Mirror) placeOf(repository, tag string) denylist.Place {
	return denylist.Place{Repository: m.cache.name(repository), Tag: tag, IsCached: true}
}

// blocked returns an error if an operator has blocked the repository, the tag, or the digest, and
// while any image may be blocked. The tag is "" if the request has no tag, and the digest is "" if
// it is not known.
func (m *Mirror) blocked(ctx context.Context, repository, tag string, d digest.Digest) error {
	l, err := m.CacheDenylist(ctx)
	if err != nil {
		return err
	}
	return denylist.Check(l.OfName(m.placeOf(repository, tag), d))
}

// blockedBlob is like blocked, for a blob.
func (m *Mirror) blockedBlob(ctx context.Context, repository string, d digest.Digest) error {
	l, err := m.CacheDenylist(ctx)
	if err != nil {
		return err
	}
	place := m.placeOf(repository, "")
	if e := l.OfLayer(place, d); e != nil {
		return e.LayerRefusal()
	}
	return denylist.Check(l.OfBlob(place, d))
}

// blockedManifest is like blocked, for all digests of a manifest. A manifest that is blocked only
// by its content is cached, and the server refuses it, so that no pull has to fetch it again.
func (m *Mirror) blockedManifest(ctx context.Context, repository, tag string, got *images.Manifest) error {
	l, err := m.CacheDenylist(ctx)
	if err != nil {
		return err
	}
	return denylist.Check(l.OfName(m.placeOf(repository, tag), l.DigestsOf(got)...))
}

// blockedImage is like blocked, but predicts the server's answer, by also judging the manifest's
// content if that is stored.
func (m *Mirror) blockedImage(ctx context.Context, repository, tag string, d digest.Digest) error {
	l, err := m.CacheDenylist(ctx)
	if err != nil {
		return err
	}
	e, err := m.Judge(l).OfDigest(ctx, m.placeOf(repository, tag), d)
	if err != nil { // The cache works without its storage.
		m.logStorageError(err, images.ErrManifestUnknown)
	}
	return denylist.Check(e)
}

// checkBlocked returns an error if an operator has blocked d, the digest that a tag points to
// upstream. In that case, it also remembers the tag for Options.CheckInterval, so that further
// pulls of the tag are refused without a request to upstream.
func (m *Mirror) checkBlocked(ctx context.Context, repository, tagOrDigest string, d digest.Digest) error {
	err := m.blocked(ctx, repository, "", d)
	if err != nil {
		m.blockedTags.Put(repository+":"+tagOrDigest, d, m.opt.CheckInterval)
	}
	return err
}
