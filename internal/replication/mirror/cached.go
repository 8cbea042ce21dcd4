package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// platformKey identifies an entry of an index by its platform, so that the entry can be matched
// across successive versions of a tag. It is empty for an artifact that has no platform.
type platformKey string

// attestationOf begins the key of a BuildKit attestation.
const attestationOf = "attestation of "

// isPlatform reports whether the key belongs to an image, and not to an artifact or attestation.
func (k platformKey) isPlatform() bool {
	return k != "" && !strings.HasPrefix(string(k), attestationOf)
}

// keyOf returns the platformKey of a platform. The argument may be nil.
func keyOf(p *v1.Platform) platformKey {
	if p == nil || p.OS == "" {
		return ""
	}
	return platformKey(images.PlatformKey(p))
}

// withoutVariant returns the key without the architecture variant. The operating system, the
// architecture, and the Windows build stay the same.
func (k platformKey) withoutVariant() platformKey {
	name, build, _ := strings.Cut(string(k), ":")
	parts := strings.SplitN(name, "/", 3)
	return platformKey(strings.Join(parts[:min(len(parts), 2)], "/") + ":" + build)
}

// indexEntry is a manifest that an index lists.
type indexEntry struct {
	digest  digest.Digest
	key     platformKey
	isIndex bool
	attests digest.Digest // the platform that a BuildKit attestation describes, or ""
}

// entriesOf returns the manifests that an index lists, or nil if m is not an index.
func entriesOf(m *images.Manifest) []indexEntry {
	index := m.Document()
	keys := make(map[digest.Digest]platformKey, len(index.Manifests))
	for _, d := range index.Manifests {
		keys[d.Digest] = keyOf(d.Platform)
	}
	var entries []indexEntry
	for _, d := range index.Manifests {
		// Skip the blobs that a BuildKit cache index lists, because blobsOf returns them.
		if isBlobType(d.MediaType) {
			continue
		}
		key := keyOf(d.Platform)
		subject := ociindex.Subject(d)
		if subject != "" {
			key = attestationOf + keys[subject]
		}
		entries = append(entries, indexEntry{d.Digest, key, db.IsIndex(d.MediaType), subject})
	}
	return entries
}

// cachedPlatforms returns the platforms for which an image can be pulled without contacting
// upstream. An attestation counts as a platform only if clients use it.
func (m *Mirror) cachedPlatforms(ctx context.Context, repository string, image *images.Manifest) (map[platformKey]bool, error) {
	platforms := make(map[platformKey]bool)
	entries := entriesOf(image)
	if len(entries) > 0 {
		return platforms, m.addCachedPlatforms(ctx, repository, entries, platforms, map[digest.Digest]bool{}, maxNesting)
	}
	cached, err := m.hasBlobs(ctx, repository, image)
	if cached {
		platforms[m.configuredPlatform(ctx, repository, image)] = true
	}
	return platforms, err
}

// addCachedPlatforms adds to platforms the key of each index entry whose manifest and blobs are all
// cached. It descends into nested indexes, up to the given depth.
func (m *Mirror) addCachedPlatforms(ctx context.Context, repository string, entries []indexEntry, platforms map[platformKey]bool, visitedIndexes map[digest.Digest]bool, depth int) error {
	for _, e := range entries {
		if e.isIndex && (depth == 1 || visitedIndexes[e.digest]) {
			continue
		}
		child, err := m.cache.manifest(ctx, repository, e.digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			child = m.legacyManifest(ctx, repository, e.digest)
			err = nil
			if child == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		cached := false
		if e.isIndex {
			visitedIndexes[e.digest] = true
			err = m.addCachedPlatforms(ctx, repository, entriesOf(child), platforms, visitedIndexes, depth-1)
		} else {
			cached, err = m.hasBlobs(ctx, repository, child)
		}
		if err != nil {
			return err
		}
		if cached && !m.isUnusedAttestation(ctx, repository, e) {
			platforms[e.key] = true
		}
	}
	return nil
}

// hasBlobs reports whether all blobs of a manifest are cached.
func (m *Mirror) hasBlobs(ctx context.Context, repository string, manifest *images.Manifest) (bool, error) {
	for _, b := range blobsOf(manifest) {
		_, err := m.cache.blob(ctx, repository, b.Digest)
		if errors.Is(err, images.ErrBlobUnknown) {
			if m.legacyBlob(ctx, repository, b.Digest) == nil {
				return false, nil
			}
		} else if err != nil {
			return false, err
		}
	}
	return true, nil
}

// configuredPlatform returns the platform of a single-platform image, which it reads from the
// image's cached configuration blob. The mirror needs the platform when a tag moves from such an
// image to an index, to decide which of the index's images to download.
func (m *Mirror) configuredPlatform(ctx context.Context, repository string, image *images.Manifest) platformKey {
	manifest := image.Document()
	if manifest.Config == nil {
		return ""
	}
	config, err := m.cache.blob(ctx, repository, manifest.Config.Digest)
	if err != nil || config.Size > m.opt.MaxManifest {
		return ""
	}
	r := config.Reader(ctx, 0, config.Size)
	defer r.Close()
	var platform v1.Platform
	if content, err := io.ReadAll(r); err != nil || json.Unmarshal(content, &platform) != nil {
		return ""
	}
	return keyOf(&platform)
}

// entriesFor returns the entries of an index that match the given platforms. It always includes
// nested indexes. If a platform has no exact match, it includes every variant of that platform's
// architecture, because a client may fall back to another variant.
func entriesFor(index *images.Manifest, platforms map[platformKey]bool) []indexEntry {
	entries := entriesOf(index)
	missing := maps.Clone(platforms)
	for _, e := range entries {
		delete(missing, e.key)
	}
	anyVariant := make(map[platformKey]bool, len(missing))
	for key := range missing {
		anyVariant[key.withoutVariant()] = true
	}
	return slices.DeleteFunc(entries, func(e indexEntry) bool {
		return !e.isIndex && !platforms[e.key] && !anyVariant[e.key.withoutVariant()]
	})
}

// manifestsFor fetches the manifests that clients on the given platforms need to pull an image, and
// returns them together with the image's own manifest.
func (m *Mirror) manifestsFor(ctx context.Context, repository string, image *images.Manifest, platforms map[platformKey]bool) ([]*images.Manifest, error) {
	list, visited := []*images.Manifest{image}, make(map[digest.Digest]bool)
	level := list
	for range maxNesting {
		start := len(list)
		for _, parent := range level {
			for _, e := range entriesFor(parent, platforms) {
				if visited[e.digest] {
					continue
				}
				visited[e.digest] = true
				child, err := m.manifest(ctx, repository, e.digest)
				if errors.Is(err, images.ErrDenied) {
					continue // Skip a blocked platform, and still fetch the other platforms.
				}
				if err != nil {
					return nil, err
				}
				list = append(list, child)
			}
		}
		level = list[start:]
	}
	return list, nil
}
