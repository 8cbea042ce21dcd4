package scanner

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
)

const maxOSRelease = 16 << 10 // in bytes

// systemName joins a system's ID and its optional version. It returns "" without an ID.
func systemName(id, version string) string {
	if id == "" {
		return ""
	}
	return strings.TrimSpace(id + " " + version)
}

// readSystemName returns the name in the newest os-release file of the image in an OCI layout. It
// returns "" if it finds none, whatever the reason, because a scan is valid without the name.
func readSystemName(ctx context.Context, layout string) string {
	pathOf := func(d v1.Descriptor) string {
		return filepath.Join(layout, v1.ImageBlobsDir, strings.Replace(string(d.Digest), ":", "/", 1))
	}
	var index v1.Index
	var manifest v1.Manifest
	if readJSON(filepath.Join(layout, v1.ImageIndexFile), &index) != nil || len(index.Manifests) == 0 {
		return ""
	}
	if readJSON(pathOf(index.Manifests[0]), &manifest) != nil {
		return ""
	}
	for _, layer := range slices.Backward(manifest.Layers) {
		if content, err := readOSRelease(ctx, pathOf(layer), layer.Size); !errors.Is(err, fs.ErrNotExist) {
			return parseOSRelease(string(content))
		}
	}
	return ""
}

func readJSON(path string, v any) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(content, v)
}

func readOSRelease(ctx context.Context, layer string, size int64) ([]byte, error) {
	file, err := os.Open(layer)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return rootfs.ReadFirst(ctx, file, size, maxOSRelease, "/etc/os-release", "/usr/lib/os-release")
}

func parseOSRelease(content string) string {
	values := make(map[string]string)
	for line := range strings.Lines(content) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		values[key] = strings.Trim(value, `"'`)
	}
	return systemName(values["ID"], values["VERSION_ID"])
}
