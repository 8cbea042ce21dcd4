package importv1

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/v1"
)

// Format is the format of the imported manifests.
type Format string

// These are the supported manifest formats.
const (
	Docker Format = "docker" // Docker's schema 2
	OCI    Format = "oci"
)

// These are the defaults for JSON keys that images of the old registry may lack.
const (
	defaultOS           = "linux"
	defaultArchitecture = "amd64"
)

// notInConfig lists the keys in an old image's json file that are not copied to the new image's
// configuration.
var notInConfig = []string{"id", "parent", "Size", "parent_id", "layer_id", "throwaway"}

// history is a build step of an image.
type history struct {
	Created    string `json:"created,omitempty"`
	CreatedBy  string `json:"created_by,omitempty"`
	Author     string `json:"author,omitempty"`
	Comment    string `json:"comment,omitempty"`
	EmptyLayer bool   `json:"empty_layer,omitempty"`
}

// rootFS lists the layers of an image by the digests of their uncompressed content.
type rootFS struct {
	Type    string          `json:"type"`
	DiffIDs []digest.Digest `json:"diff_ids"`
}

// step converts an image of the old registry to one history entry of the new image's configuration.
// The caller sets empty if the old image's layer has no files.
func step(img *v1.Image, empty bool) history {
	var v struct {
		Created         json.RawMessage `json:"created"`
		Author          json.RawMessage `json:"author"`
		Comment         json.RawMessage `json:"comment"`
		ContainerConfig json.RawMessage `json:"container_config"`
	}
	_ = json.Unmarshal(img.JSON, &v) // cannot fail, because package v1 has already decoded the JSON
	h := history{Author: text(v.Author), Comment: text(v.Comment), EmptyLayer: empty}
	if created := text(v.Created); isTime(created) {
		h.Created = created
	}
	var c struct{ Cmd []string }
	if json.Unmarshal(v.ContainerConfig, &c) == nil {
		h.CreatedBy = strings.Join(c.Cmd, " ")
	}
	return h
}

// text decodes a JSON string. It returns "" for other values.
func text(raw json.RawMessage) (s string) {
	if json.Unmarshal(raw, &s) != nil {
		return ""
	}
	return s
}

func isTime(s string) bool {
	_, err := time.Parse(time.RFC3339Nano, s)
	return err == nil
}

// configuration builds the configuration of the imported image from the old image's json file, the
// list of layers, and the history. The same input always yields the same bytes.
func configuration(img *v1.Image, layers []digest.Digest, steps []history) (config []byte, warnings []string, err error) {
	var m map[string]json.RawMessage
	if err := json.Unmarshal(img.JSON, &m); err != nil {
		return nil, nil, err
	}
	for _, key := range notInConfig {
		delete(m, key)
	}
	if raw, ok := m["created"]; ok && !isTime(text(raw)) {
		delete(m, "created")
		warnings = append(warnings, fmt.Sprintf("its creation time was left out, because %.80s is not valid", raw))
	}
	if text(m["os"]) == "" {
		m["os"] = quoted(defaultOS)
	}
	if text(m["architecture"]) == "" {
		m["architecture"] = quoted(defaultArchitecture)
	}
	if string(m["config"]) == "null" {
		delete(m, "config")
	}
	if m["rootfs"], err = marshal(rootFS{"layers", layers}); err != nil {
		return nil, nil, err
	}
	if m["history"], err = marshal(steps); err != nil {
		return nil, nil, err
	}
	if config, err = marshal(m); err != nil {
		return nil, nil, err
	}
	var check ocispec.Image
	if err := json.Unmarshal(config, &check); err != nil {
		return nil, nil, fmt.Errorf("the image's configuration is invalid for any client: %w", err)
	}
	return config, warnings, nil
}

func quoted(s string) json.RawMessage { return json.RawMessage(`"` + s + `"`) }

// marshal is json.Marshal without escaping <, > and &, which are common in commands.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return bytes.TrimSpace(b.Bytes()), err
}

// configType returns the media type of a configuration.
func (f Format) configType() string {
	if f == OCI {
		return ocispec.MediaTypeImageConfig
	}
	return dockerConfig
}

// layerType returns the media type of a layer.
func (f Format) layerType() string {
	if f == OCI {
		return ocispec.MediaTypeImageLayerGzip
	}
	return dockerLayer
}

// Media types of Docker's images, version 2 schema 2.
const (
	dockerManifest = "application/vnd.docker.distribution.manifest.v2+json"
	dockerConfig   = "application/vnd.docker.container.image.v1+json"
	dockerLayer    = "application/vnd.docker.image.rootfs.diff.tar.gzip"
)

func (f Format) manifestType() string {
	if f == OCI {
		return ocispec.MediaTypeImageManifest
	}
	return dockerManifest
}

// manifest returns the manifest of an image, indented as by Docker.
func (f Format) manifest(config ocispec.Descriptor, layers []ocispec.Descriptor) ([]byte, error) {
	return json.MarshalIndent(ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: f.manifestType(), Config: config, Layers: layers,
	}, "", "   ")
}
