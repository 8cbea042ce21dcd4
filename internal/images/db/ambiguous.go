package db

import (
	"reflect"
	"slices"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
)

// maxManifestValues allows ten JSON values for each reference that a manifest may have.
const maxManifestValues = 10 * maxReferences

// IsAmbiguous reports whether Go clients, which ignore the case of keys, find other descriptors in
// a manifest than the registry does.
func IsAmbiguous(content []byte, doc *Document) bool {
	var seen struct {
		Config            *v1.Descriptor
		Layers, Manifests []v1.Descriptor
	}
	if jsonlimit.Unmarshal(content, &seen, maxManifestValues) != nil {
		return true
	}
	equal := func(a, b v1.Descriptor) bool { return reflect.DeepEqual(a, b) }
	hasSameLayers := seen.Config == nil || slices.EqualFunc(seen.Layers, doc.Layers, equal)
	return !reflect.DeepEqual(seen.Config, doc.Config) || !hasSameLayers || !slices.EqualFunc(seen.Manifests, doc.Manifests, equal)
}
