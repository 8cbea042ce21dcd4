// Package buildtest plays seeded months of a company's builds against a registry, and records what
// each image was built from. A test takes its expected answers from that record.
//
// The record never compares digests of layers. It relates images by pointers: Image.From is the
// FROM line, and Stage.Parent is the builder's cache. Only which manifests and tags exist after a
// deletion, a restore, or a garbage collection is read back from the registry.
package buildtest

import (
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// Stage is the result of one build step. Builds that reuse a cached step share its Stage.
type Stage struct {
	Parent  *Stage // nil for the first step
	Command string
	Layer   string // the unpacked content, or "" if the step only changes a setting
}

// Follows reports whether the builder has reached s by running further steps on earlier.
func (s *Stage) Follows(earlier *Stage) bool {
	return s.Parent != nil && (s.Parent == earlier || s.Parent.Follows(earlier))
}

// Files returns the last stage up to s that has added a layer.
func (s *Stage) Files() *Stage {
	if s.Layer != "" {
		return s
	}
	return s.Parent.Files()
}

// Image is the result of one build for one platform. All of its copies share one Image.
type Image struct {
	Name   string // for messages
	From   *Image // nil for FROM scratch
	Stage  *Stage
	Config v1.Image
}

// IsBuiltOn reports whether a chain of FROM lines leads from the image to base.
func (i *Image) IsBuiltOn(base *Image) bool {
	return i.From != nil && (i.From == base || i.From.IsBuiltOn(base))
}

// Continues reports whether the image is built on other, or its build has reused all steps of other
// from the builder's cache. A registry cannot tell these two histories apart.
func (i *Image) Continues(other *Image) bool { return i.Stage.Follows(other.Stage) }

// State says whether a manifest is stored.
type State int

// These are the states of a manifest.
const (
	Live State = iota
	Restorable
	Erased
)

// Manifest is a copy of an image, or an index, in one repository.
type Manifest struct {
	Repository string
	Digest     digest.Digest
	State      State
	Image      *Image      // nil for an index
	Platforms  []*Manifest // nil unless it is an index
	IsCache    bool        // a builder has pushed it as its cache

	compression string
	descriptor  v1.Descriptor
}

// Images returns the platforms of an index, and otherwise the manifest itself.
func (m *Manifest) Images() []*Manifest {
	if m.Image == nil {
		return m.Platforms
	}
	return []*Manifest{m}
}

// For returns the manifest of the image for an architecture, or nil.
func (m *Manifest) For(architecture string) *Manifest {
	for _, platform := range m.Images() {
		if platform.Image.Config.Architecture == architecture {
			return platform
		}
	}
	return nil
}

// Has reports whether the manifest is a copy of the image, or an index that lists one.
func (m *Manifest) Has(image *Image) bool {
	return slices.ContainsFunc(m.Images(), func(platform *Manifest) bool { return platform.Image == image })
}

// Tag is a tag that exists or has existed.
type Tag struct {
	Repository, Name string
	History          []*Manifest // oldest first, with nil for a deletion
}

// Current returns the manifest that the tag names, or nil if the tag is deleted.
func (t *Tag) Current() *Manifest {
	if len(t.History) == 0 {
		return nil
	}
	return t.History[len(t.History)-1]
}

func (t *Tag) String() string { return t.Repository + ":" + t.Name }

func (t *Tag) set(m *Manifest) {
	if m != t.Current() {
		t.History = append(t.History, m)
	}
}
