package images

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// buildsMemory limits the cached fingerprints of configurations, in bytes. An image with 10 layers
// and 20 steps takes about 1,000.
const buildsMemory = 32 << 20

// configTimeout bounds the read of a configuration, which a cache may have to fetch.
const configTimeout = 15 * time.Second

// StoredDenylist reads the denylist as it is now, for an operator's command. It leaves out the
// entries that damage has destroyed.
func (s *Store) StoredDenylist(ctx context.Context) (*denylist.List, error) {
	ctx = store.IgnoreGaps(ctx)
	own, err := s.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	followed, err := s.FollowedBlocks(ctx)
	entries := slices.Concat(s.denylist.withheld.Load().Entries(), own, followedEntries(followed))
	if current := s.denylist.current.Load(); current != nil && reflect.DeepEqual(current.Entries(), entries) {
		return current, err // It remembers the manifests that it does not cover.
	}
	return denylist.New(entries...), err
}

// Judge returns a judge that applies l to the stored images.
func (s *Store) Judge(l *denylist.List) denylist.Judge {
	return s.JudgeFetching(l, func(ctx context.Context, repository string, config v1.Descriptor) (*Blob, error) {
		return s.BlobEvenIfDeleted(ctx, repository, config.Digest)
	})
}

// FetchConfig finds a configuration for a repository's manifest, or fails with ErrBlobUnknown.
type FetchConfig func(ctx context.Context, repository string, config v1.Descriptor) (*Blob, error)

// JudgeFetching is like Judge, but calls fetch for each configuration that it has not read yet.
func (s *Store) JudgeFetching(l *denylist.List, fetch FetchConfig) denylist.Judge {
	return denylist.Judge{List: l, Source: judgedContent{s, fetch}}
}

// judgedContent implements denylist.Source.
type judgedContent struct {
	store *Store
	fetch FetchConfig
}

func (c judgedContent) Manifest(ctx context.Context, repository string, d digest.Digest) (*Manifest, error) {
	m, err := c.store.ManifestEvenIfDeleted(ctx, repository, d)
	switch {
	case err == nil:
		return m, nil
	case errors.Is(err, ErrManifestUnknown), errors.Is(err, ErrDigestInvalid), isDestroyed(err):
		return nil, nil
	}
	return nil, err
}

func (c judgedContent) Fingerprints(ctx context.Context, repository string, config v1.Descriptor) (*denylist.Fingerprints, error) {
	if f, isKnown := c.store.builds.Get(config.Digest); isKnown {
		return f, nil
	}
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	var build *denylist.Build
	blob, err := c.fetch(ctx, repository, config)
	if err == nil {
		build, err = ReadBuild(ctx, blob)
	}
	switch {
	case errors.Is(err, ErrBlobUnknown), isDestroyed(err):
		return nil, nil
	case errors.Is(err, ErrConfigTooLarge) && blob.Size > MaxConfigBytes:
		// The size may be only upstream's claim, so the result is not cached.
		return nil, nil
	case errors.Is(err, ErrConfigTooLarge):
		build = new(denylist.Build)
	case err != nil:
		return nil, fmt.Errorf("the configuration %s: %w", config.Digest, err)
	}
	f := build.Fingerprints()
	c.store.builds.Put(config.Digest, f, f.Size())
	return f, nil
}

// isDestroyed reports whether a read has failed because of damage, so that no retry can help.
func isDestroyed(err error) bool { return IsLost(err) || (kv.IsDamage(err) && !IsUnavailable(err)) }
