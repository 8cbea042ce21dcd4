package ocilayout

import (
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
)

// reserved contains the file names that a layout uses. The directory of a nested repository, such
// as app/blobs, would collide with such a file in its parent's layout. That directory therefore
// gets a trailing underscore, which no valid repository name has.
var reserved = []string{indexFile, layoutFile, blobsDir}

// Dir returns the directory of a repository's layout, as a slash-separated path relative to the
// root.
func Dir(repository string) string {
	parts := strings.Split(repository, "/")
	for i, p := range parts {
		if i > 0 && slices.Contains(reserved, p) {
			parts[i] += "_"
		}
	}
	return path.Join(parts...)
}

// repositoryOf is the reverse of Dir.
func repositoryOf(dir string) string {
	parts := strings.Split(dir, "/")
	for i, p := range parts {
		if name, ok := strings.CutSuffix(p, "_"); ok && i > 0 && slices.Contains(reserved, name) {
			parts[i] = name
		}
	}
	return strings.Join(parts, "/")
}

// repositoryIn returns the repository name in a full image reference, without the registry's host.
// For example, ghcr.io/shop/app:1 gives "shop/app". Docker Hub's "library/" is dropped too, so
// docker.io/library/alpine gives "alpine". The result is "" if the reference is only a tag.
func repositoryIn(name string) string {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil || !strings.ContainsAny(name, ":/") {
		return ""
	}
	if familiar := reference.FamiliarName(named); !strings.Contains(familiar, "/") {
		return familiar
	}
	return reference.Path(named)
}

// tagOf extracts the tag from the annotation org.opencontainers.image.ref.name. The annotation is
// normally just the tag, but some programs write the image's full name into it:
//
//	1.0                    gives "1.0"
//	shop/app:1.0           gives "1.0"
//	shop/app               gives "latest"
//	shop/app@sha256:HEX    gives ""
func tagOf(name string) string {
	image, _, pinned := strings.Cut(name, "@")
	last := image[strings.LastIndexByte(image, '/')+1:]
	if _, tag, ok := strings.Cut(last, ":"); ok {
		return tag
	}
	switch {
	case pinned:
		return ""
	case last != image:
		return "latest"
	}
	return name
}
