package search

import (
	"slices"

	"github.com/opencontainers/go-digest"
)

// subject holds what identifies the copies and descendants of a manifest.
type subject struct {
	platforms        []digest.Digest
	untraced         []UntracedPlatform
	isArtifactConfig bool
	digests          map[digest.Digest]bool // the manifest and its platforms
	// configs holds the configurations that identify the copies. One without diff_ids does not,
	// because unrelated artifacts share a configuration such as "{}".
	configs map[digestKey]bool
	// unread holds the layers of the images whose configuration no repository can supply.
	unread map[digestKey][]digestKey
	// artifacts holds the fingerprints of the manifests that no configuration identifies.
	artifacts  map[digestKey]bool
	bases      []*lineage
	baseLayers [][]digestKey // the layers of each stored copy, in its own compression
}

func subjectOf(d digest.Digest, all []*inventory) *subject {
	s := &subject{digests: map[digest.Digest]bool{d: true}, configs: make(map[digestKey]bool), unread: make(map[digestKey][]digestKey)}
	s.artifacts = make(map[digestKey]bool)
	roots := s.addPlatforms(d, all)
	isImageID := len(roots) == 0
	id := keyOf(d)
	lineages := make(map[digestKey]*lineage) // by configuration, from any repository that has it
	for _, in := range all {
		for _, m := range in.manifests {
			if m.isImage && m.hasLineage() {
				lineages[m.config] = &m.lineage
			}
			if isImageID && m.config == id && id != 0 {
				roots = append(roots, m)
			}
		}
	}
	for _, m := range roots {
		l := lineages[m.config]
		switch {
		case !m.isImage || s.configs[m.config]:
		case l == nil:
			s.configs[m.config] = true
			s.unread[m.config] = m.layers
		case len(l.layers) > 0:
			s.configs[m.config] = true
			s.bases = append(s.bases, l)
		}
		if !s.configs[m.config] && m.artifact != 0 && !isImageID {
			s.artifacts[m.artifact] = true
		}
	}
	s.isArtifactConfig = isImageID && len(roots) > 0 && len(s.configs) == 0
	for config, l := range lineages {
		if slices.ContainsFunc(s.bases, l.isCopyOf) {
			s.configs[config] = true
		}
	}
	s.addBaseLayers(all)
	return s
}

func (s *subject) addBaseLayers(all []*inventory) {
	for _, in := range all {
		for _, m := range in.manifests {
			isKnown := func(layers []digestKey) bool { return slices.Equal(layers, m.layers) }
			if s.configs[m.config] && len(m.layers) > 0 && !slices.ContainsFunc(s.baseLayers, isKnown) {
				s.baseLayers = append(s.baseLayers, m.layers)
			}
		}
	}
}

// mayBeDescendant reports whether an image without a lineage is worth a warning. A cache lacks the
// configurations of many images, so such an image must begin with the layers of a copy.
func (s *subject) mayBeDescendant(m *manifest) bool {
	isPrefix := func(layers []digestKey) bool {
		return len(m.layers) >= len(layers) && slices.Equal(m.layers[:len(layers)], layers)
	}
	return len(s.bases) > 0 && (m.lineage.isTooLarge || slices.ContainsFunc(s.baseLayers, isPrefix))
}

// addPlatforms finds the platforms of the manifest d. It returns the stored instances of them all.
func (s *subject) addPlatforms(d digest.Digest, all []*inventory) (stored []*manifest) {
	for queue := []UntracedPlatform{{Digest: d}}; len(queue) > 0; queue = queue[1:] {
		before := len(stored)
		for _, in := range all {
			m := in.manifest(queue[0].Digest)
			if m == nil {
				continue
			}
			stored = append(stored, m)
			for _, c := range m.children {
				if c.isPlatform() && !s.digests[c.digest] {
					s.digests[c.digest] = true
					s.platforms = append(s.platforms, c.digest)
					queue = append(queue, UntracedPlatform{in.name, c.digest, c.platform})
				}
			}
		}
		if len(stored) == before && queue[0].Digest != d {
			s.untraced = append(s.untraced, queue[0])
		}
	}
	return stored
}

// listsFor returns the lists in which a manifest belongs.
func (s *subject) listsFor(uses *Uses, m *manifest, isDeleted bool) []*[]UsedImage {
	layers, isUnread := s.unread[m.config]
	hasLayersOf := func(base *lineage) bool { return base.top != 0 && m.lineage.layers.hasPrefix(base.layers) }
	switch {
	case isUnread && !s.digests[m.digest] && !slices.Equal(m.layers, layers):
		return []*[]UsedImage{&uses.Copies, &uses.Unread, &uses.Supposed}
	case isUnread:
		return []*[]UsedImage{&uses.Copies, &uses.Unread}
	case s.digests[m.digest], s.configs[m.config], s.artifacts[m.artifact]:
		return []*[]UsedImage{&uses.Copies}
	case m.baseAmong(s.bases) != nil:
		return []*[]UsedImage{&uses.Descendants}
	case m.lineage.top != 0 && slices.ContainsFunc(s.bases, m.lineage.equals):
		return []*[]UsedImage{&uses.Variants}
	case slices.ContainsFunc(s.bases, hasLayersOf):
		return []*[]UsedImage{&uses.Similar}
	case m.isImage && !m.hasLineage() && !isDeleted && s.mayBeDescendant(m):
		return []*[]UsedImage{&uses.Unread}
	}
	return nil
}

func (l *lineage) isCopyOf(other *lineage) bool {
	return l.fingerprint != 0 && l.fingerprint == other.fingerprint
}
