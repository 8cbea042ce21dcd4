package v1

import (
	"fmt"
	"net/url"
	"path"
	"strings"
)

// The two top-level directories.
const (
	ImagesDir       = "images"
	RepositoriesDir = "repositories"
)

// tagPrefix is the prefix of the names of tag files.
const tagPrefix = "tag_"

// These functions return the paths of an image's files.
func jsonPath(id string) string       { return ImagesDir + "/" + id + "/json" }
func ancestryPath(id string) string   { return ImagesDir + "/" + id + "/ancestry" }
func checksumPath(id string) string   { return ImagesDir + "/" + id + "/_checksum" }
func unfinishedPath(id string) string { return ImagesDir + "/" + id + "/_inprogress" }

// LayerPath returns the path of an image's layer.
func LayerPath(id string) string { return ImagesDir + "/" + id + "/layer" }

// Repository is the name of a repository in the old registry. Every name has a namespace there:
// `docker pull host/ubuntu` is short for `docker pull host/library/ubuntu`.
type Repository struct {
	Namespace string
	Name      string
}

// Library is the namespace of a repository whose name is given without one, such as "ubuntu".
const Library = "library"

// ParseRepository parses NAME or NAMESPACE/NAME.
func ParseRepository(s string) (Repository, error) {
	ns, name, ok := strings.Cut(s, "/")
	if !ok {
		ns, name = Library, s
	}
	if ns == "" || name == "" {
		return Repository{}, fmt.Errorf("repository %q: expected NAME or NAMESPACE/NAME", s)
	}
	return Repository{ns, name}, nil
}

func (r Repository) String() string { return r.Namespace + "/" + r.Name }

// dir returns the directory of the repository. r.Name is escaped twice, because the old registry
// escaped it once when it parsed the request, and then escaped both the namespace and the name when
// it built the path.
func (r Repository) dir() string {
	return RepositoriesDir + "/" + quote(r.Namespace) + "/" + quote(url.QueryEscape(r.Name))
}

// repositoryOf parses the path of a repository.
func repositoryOf(dir string) (Repository, error) {
	parent, base := path.Split(dir)
	ns, err := url.QueryUnescape(path.Base(parent))
	if err == nil {
		base, err = url.QueryUnescape(base)
	}
	if err == nil {
		base, err = url.QueryUnescape(base)
	}
	if err != nil {
		return Repository{}, fmt.Errorf("%s is not the path of a repository: %w", dir, err)
	}
	return Repository{ns, base}, nil
}

func (r Repository) tagPath(tag string) string { return r.dir() + "/" + tagPrefix + quote(tag) }
func (r Repository) privatePath() string       { return r.dir() + "/_private" }

// quote escapes one part of a path as the old registry did.
func quote(part string) string {
	switch part {
	case ".":
		return "%252E"
	case "..":
		return "%252E%252E"
	}
	return url.QueryEscape(part)
}

// checkPath rejects a path that is empty or has an empty component, as in "a//b" or "/a". The old
// registry never used such paths. The empty path is the root, which is its own parent.
func checkPath(p string) error {
	if p == "" {
		return fmt.Errorf("%w: it is empty", ErrPath)
	}
	for part := range strings.SplitSeq(p, "/") {
		if part == "" {
			return fmt.Errorf("%w: %q has an empty part", ErrPath, p)
		}
	}
	return nil
}

// parent returns the directory of a path. For a top-level path, it returns "", which is the root.
func parent(p string) string {
	if dir, _, ok := strings.CutLast(p, "/"); ok {
		return dir
	}
	return ""
}
