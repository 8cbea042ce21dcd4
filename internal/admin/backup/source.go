// Package backup exports a registry to OCI image layouts, and imports images from OCI
// image layouts or from the storage of CNCF Distribution. Registries may keep serving
// during both.
package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Source provides the repositories that an Importer reads. It is safe for concurrent use.
type Source interface {
	// Repositories returns the sorted names of all repositories. A source that does not
	// name its repository returns Unnamed.
	Repositories(ctx context.Context) ([]string, error)
	// Entries calls f for each tag of a repository, the newest last, and at least for
	// each manifest that no other manifest references. Digests and tags are not
	// validated. The media type and the tag may be empty.
	Entries(ctx context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error
	// Open opens a manifest or a blob of a repository, and returns its size. It returns
	// fs.ErrNotExist if there is none.
	Open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error)
	io.Closer
}

// Unnamed stands for the repository of a source that does not name it. If several of its
// images have the same tag, they are in separate repositories below Unnamed.
const Unnamed = ocilayout.Unnamed

// IsUnnamed reports whether a repository is Unnamed, or below it.
func IsUnnamed(repository string) bool { return within(repository, []string{Unnamed}) }

// ErrNoSource means that a file or a directory holds nothing that can be imported.
var ErrNoSource = errors.New("neither an OCI layout nor the storage of a registry")

// Newest returns the path of the newest snapshot in the directory name. If there are no
// snapshots, it returns name.
func Newest(name string) string {
	if all, err := (&destination{dir: name}).list(); err == nil && len(all) > 0 {
		return filepath.Join(name, all[len(all)-1])
	}
	return name
}

// Open detects the format of a file or a directory, and opens it as a Source.
func Open(ctx context.Context, name string) (Source, error) {
	given := name
	name, err := filepath.EvalSymlinks(name) // WalkDir does not follow a link at its root
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		s, err := distfs.Open(name)
		if err != nil {
			return nil, err
		}
		if s != nil {
			return s, nil
		}
	}
	r, err := ocilayout.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	if all, err := r.Repositories(ctx); err != nil || len(all) > 0 {
		return r, err
	}
	state, _, err := r.File(stateFile)
	if err != nil {
		if old, _, err := r.File("manifest.json"); err == nil {
			return nil, errors.Join(fmt.Errorf("%s: %w, but an archive in Docker's format: save the image again with podman save --format oci-archive, or convert it with skopeo copy docker-archive:%s oci-archive:FILE", given, ErrNoSource, given), old.Close(), r.Close())
		}
		return nil, errors.Join(fmt.Errorf("%s: %w", given, ErrNoSource), r.Close())
	}
	return r, state.Close() // the export of an empty registry
}

// maxManifest bounds a manifest that is read, in bytes: what the registry accepts.
const maxManifest = 4 << 20

// readManifest reads and verifies a manifest.
func readManifest(ctx context.Context, s Source, repository string, d digest.Digest) ([]byte, error) {
	if err := d.Validate(); err != nil {
		return nil, fmt.Errorf("%w: %q: %w", images.ErrDigestInvalid, string(d), err)
	}
	r, size, err := s.Open(ctx, repository, d)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errMissing
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	defer func() { _ = r.Close() }()
	if size > maxManifest {
		return nil, fmt.Errorf("%w: it has %d bytes, but the limit is %d", images.ErrTooLarge, size, maxManifest)
	}
	content, err := io.ReadAll(io.LimitReader(r, maxManifest+1))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	if got := d.Algorithm().FromBytes(content); got != d {
		return nil, errDamaged
	}
	return content, nil
}

var (
	errMissing    = errors.New("missing from the source")
	errDamaged    = errors.New("the content is damaged: it does not match its digest")
	errUnreadable = errors.New("cannot be read from the source")
)
