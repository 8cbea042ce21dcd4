package mirror

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// AwaitBlocks waits until all registries that share a storage have read the current list of blocked
// images, so that none of them fetches a blocked image again.
func AwaitBlocks(ctx context.Context) error {
	return sleep.For(ctx, snapshotTTL+time.Second) // One second is allowed for reading the list.
}

// blocks caches the list of blocked images for all mirrors that share a storage.
type blocks struct {
	store *images.Store
	log   *slog.Logger

	recent snapshot[*blockList]
}

// blockList is a snapshot of the blocked images.
type blockList struct {
	names   map[string]*images.Block // blocked repositories, and blocked tags as REPOSITORY:TAG
	digests map[digest.Digest]*images.Block
	// algorithms holds the hash algorithms of the blocked digests.
	algorithms map[digest.Algorithm]bool
	// damage is set while the stored list is damaged. Any image may then be blocked.
	damage error
}

// current returns the blocked images. If reading fails, the old list stays in use. If no read has
// ever succeeded, nothing is blocked, because the mirror must work even without its storage.
func (b *blocks) current(ctx context.Context) *blockList { return b.recent.get(ctx, b.read) }

func (b *blocks) read(ctx context.Context, last *blockList) *blockList {
	now := new(blockList)
	list, err := b.store.EnforcedBlocks(ctx)
	switch {
	case err == nil:
		now.fill(list)
	case errors.Is(err, store.ErrListDamaged), errors.Is(err, store.ErrSuspended), images.IsLost(err):
		now.damage = err
	case last != nil:
		*now = *last
	}
	if err != nil && now.damage == nil {
		b.log.Warn("cannot read the list of blocked images; using the last one", "blocked", len(now.names)+len(now.digests), "error", err)
	}
	return now
}

func (l *blockList) fill(list []images.Block) {
	l.names = make(map[string]*images.Block)
	l.digests = make(map[digest.Digest]*images.Block)
	l.algorithms = make(map[digest.Algorithm]bool)
	for i := range list {
		b := &list[i]
		if b.Named() == "" {
			l.names[b.Image] = b
		}
		for _, d := range b.Digests() {
			// A block of the cache takes precedence, because it also covers blobs.
			if known := l.digests[d]; known == nil || (!b.IsRegistryWide() && (known.IsRegistryWide() || d == b.Named())) {
				l.digests[d] = b
			}
			if d.Validate() == nil {
				l.algorithms[d.Algorithm()] = true
			}
		}
	}
}

// blocked returns an error if an operator has blocked the repository, the tag, or the digest. A
// digest that is blocked in one repository is blocked in all repositories. The tag is "" if the
// request has no tag, and the digest is "" if it is not known.
func (m *Mirror) blocked(ctx context.Context, repository, tag string, d digest.Digest) error {
	return m.blocks.current(ctx).check(m.cache.name(repository), tag, d)
}

// blockedBlob is like blocked, but ignores registry-wide blocks, which hide no blobs.
func (m *Mirror) blockedBlob(ctx context.Context, repository string, d digest.Digest) error {
	l := m.blocks.current(ctx)
	if b := l.digests[d]; b != nil && b.IsRegistryWide() {
		d = ""
	}
	return l.check(m.cache.name(repository), "", d)
}

// check implements Mirror.blocked for the name of a repository in the cache.
func (l *blockList) check(name, tag string, d digest.Digest) error {
	if l.damage != nil {
		return l.damage
	}
	if len(l.names)+len(l.digests) == 0 {
		return nil
	}
	found := l.names[name]
	if found == nil && tag != "" {
		found = l.names[name+":"+tag]
	}
	if found == nil {
		found = l.digests[d]
	}
	if found == nil {
		return nil
	}
	return found.Refusal()
}

// blockedManifest is like blocked, but hashes the manifest with every algorithm that the blocked
// digests use. For example, a manifest that is blocked by its SHA-256 digest is also refused under
// its SHA-512 digest.
func (m *Mirror) blockedManifest(ctx context.Context, repository, tag string, got *images.Manifest) error {
	for a := range m.blocks.current(ctx).algorithms {
		if a != got.Digest.Algorithm() {
			if err := m.blocked(ctx, repository, tag, a.FromBytes(got.Content)); err != nil {
				return err
			}
		}
	}
	return m.blocked(ctx, repository, tag, got.Digest)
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
