package scanner

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// withoutForeignLayers removes the given foreign layers from the manifest and the configuration of
// an image. Foreign layers are layers that clients download from elsewhere, so the registry does
// not store them.
//
// Only a Windows image may be scanned without them. Its foreign layers hold the operating system,
// for which neither Trivy nor Grype has vulnerability data. For any other image,
// withoutForeignLayers returns an error, because the missing layers could hide vulnerable packages.
func withoutForeignLayers(manifestContent, configContent []byte, missing []digest.Digest) (newManifest, newConfig []byte, err error) {
	var manifest v1.Manifest
	var config v1.Image
	if err := errors.Join(json.Unmarshal(manifestContent, &manifest), json.Unmarshal(configContent, &config)); err != nil {
		return nil, nil, err
	}
	if config.OS != "windows" || len(config.RootFS.DiffIDs) != len(manifest.Layers) {
		return nil, nil, fmt.Errorf("the registry does not store its foreign layer %s; push the image with that layer", missing[0])
	}
	for i, layer := range slices.Backward(slices.Clone(manifest.Layers)) {
		if slices.Contains(missing, layer.Digest) {
			manifest.Layers = slices.Delete(manifest.Layers, i, i+1)
			config.RootFS.DiffIDs = slices.Delete(config.RootFS.DiffIDs, i, i+1)
		}
	}
	config.History = nil // The history would still list the removed layers.
	if newConfig, err = json.Marshal(config); err != nil {
		return nil, nil, err
	}
	manifest.Config.Digest = digest.FromBytes(newConfig)
	manifest.Config.Size = int64(len(newConfig))
	newManifest, err = json.Marshal(manifest)
	return newManifest, newConfig, err
}
