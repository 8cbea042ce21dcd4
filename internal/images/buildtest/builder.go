package buildtest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// step is a line of a Dockerfile.
type step struct {
	command string
	input   int // the version of the files that the step reads
}

func (s step) isSetting() bool { return strings.HasPrefix(s.command, "ENV") }

// isPortable reports whether the step has the same result on all platforms.
func (s step) isPortable() bool { return s.isSetting() || s.command == copyCertificates }

const copyCertificates = "COPY certificates"

// cacheKey is what a builder looks up in its cache.
type cacheKey struct {
	parent       *Stage
	architecture string
	step
}

// build runs steps on from, which may be nil. It returns the image after each step.
func (h *History) build(name, architecture string, from *Image, steps []step, useCache bool) (after []*Image) {
	var stage *Stage
	if from != nil {
		stage = from.Stage
	}
	for _, s := range steps {
		key := cacheKey{stage, architecture, s}
		if s.isPortable() {
			key.architecture = ""
		}
		if h.cache[key] == nil || (!useCache && !s.isSetting()) {
			h.cache[key] = &Stage{Parent: stage, Command: s.command}
			if !s.isSetting() {
				h.cache[key].Layer = fmt.Sprint("layer ", h.next())
			}
		}
		stage = h.cache[key]
		image := &Image{Name: fmt.Sprintf("%s#%d/%s", name, h.next(), architecture), From: from, Stage: stage}
		image.Config = v1.Image{Author: image.Name, Platform: v1.Platform{OS: "linux", Architecture: architecture}, RootFS: v1.RootFS{Type: "layers"}}
		now := h.store.Now().UTC() // Like a reproducible build, it rewrites the times of its base's steps.
		for _, stage := range stagesOf(image) {
			image.Config.History = append(image.Config.History, v1.History{Created: &now, CreatedBy: stage.Command, EmptyLayer: stage.Layer == ""})
			if stage.Layer != "" {
				image.Config.RootFS.DiffIDs = append(image.Config.RootFS.DiffIDs, digest.FromString(stage.Layer))
			}
		}
		after = append(after, image)
	}
	return after
}

func stagesOf(image *Image) (stages []*Stage) {
	for s := image.Stage; s != nil; s = s.Parent {
		stages = append(stages, s)
	}
	slices.Reverse(stages)
	return stages
}

// pushImage pushes a copy of an image. Each compression gives the layers other digests.
func (h *History) pushImage(repository string, image *Image, compression string, tags ...string) *Manifest {
	var layers []v1.Descriptor
	for _, stage := range stagesOf(image) {
		if stage.Layer != "" {
			layers = append(layers, h.pushBlob(repository, []byte(compression+stage.Layer), v1.MediaTypeImageLayer))
		}
	}
	config, err := json.Marshal(image.Config)
	require.NoError(h.t, err)
	content := imagestest.Image(h.t, h.pushBlob(repository, config, v1.MediaTypeImageConfig), nil, layers...)
	return h.pushManifest(&Manifest{Repository: repository, Image: image, compression: compression}, content, tags)
}

func (h *History) pushBlob(repository string, content []byte, mediaType string) v1.Descriptor {
	d := imagestest.Describe(content, mediaType)
	if _, err := h.store.Blob(h.t.Context(), repository, d.Digest); err != nil {
		imagestest.PutBlob(h.t, h.store, repository, content)
	}
	return d
}

func (h *History) pushIndex(repository string, platforms []*Manifest, tags ...string) *Manifest {
	var entries []v1.Descriptor
	for _, m := range platforms {
		entry := m.descriptor
		entry.Platform = &m.Image.Config.Platform
		entries = append(entries, entry)
	}
	return h.pushManifest(&Manifest{Repository: repository, Platforms: platforms}, imagestest.Index(h.t, entries...), tags)
}

func (h *History) pushManifest(m *Manifest, content []byte, tags []string) *Manifest {
	request := images.PutManifest{Content: content, Tags: tags}
	if strings.HasPrefix(m.Repository, "docker.io/") {
		request.Origin = "docker.io"
	}
	stored, err := h.store.PutManifest(h.t.Context(), m.Repository, request)
	require.NoError(h.t, err)
	if known := h.Manifest(m.Repository, stored.Digest); known != nil {
		m = known
	} else {
		h.Manifests = append(h.Manifests, m)
	}
	m.Digest = stored.Digest
	m.descriptor = imagestest.PointTo(stored)
	m.State = Live
	for _, name := range tags {
		h.tag(m.Repository, name).set(m)
	}
	return m
}

// pushCopy copies an image or an index. With an empty compression, it keeps the digests.
func (h *History) pushCopy(repository string, source *Manifest, compression string, tags ...string) *Manifest {
	if source.Image != nil {
		return h.pushImage(repository, source.Image, cmp.Or(compression, source.compression), tags...)
	}
	var platforms []*Manifest
	for _, m := range source.Platforms {
		platforms = append(platforms, h.pushCopy(repository, m, compression))
	}
	return h.pushIndex(repository, platforms, tags...)
}
