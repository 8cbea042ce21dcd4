// Package ocilayout reads and writes the OCI Image Layout format. Like zot, it keeps one layout for
// each repository, in a directory named after the repository below a common root. The root may also
// be a tar archive.
package ocilayout

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// These are the names of the entries in a layout's directory.
const (
	indexFile  = v1.ImageIndexFile
	layoutFile = v1.ImageLayoutFile
	blobsDir   = v1.ImageBlobsDir
)

// files gives access to a directory or a tar archive. Names are clean, slash-separated paths.
type files interface {
	// open opens a regular file, and returns its size.
	open(name string) (io.ReadCloser, int64, error)
	// layouts returns the directories that contain an oci-layout file. It does not look inside the
	// blobs directory of a layout.
	layouts(ctx context.Context) ([]string, error)
	// blobs calls f for each blob. If several blobs are hard links to the same file, f is called
	// only once.
	blobs(ctx context.Context, f func(name string, d digest.Digest) error) error
	io.Closer
}

// Reader reads layouts. It is safe for concurrent use.
type Reader struct {
	files   files
	layouts map[string]layout // by repository
}

// layout locates the images of a repository.
type layout struct {
	dir  string
	name string // if not empty, selects only the images that are annotated with this repository name
}

// ErrNoLayout means that there is no layout for a repository.
var ErrNoLayout = errors.New("no OCI layout")

// Open finds all layouts in a directory or a tar. There may be none.
func Open(ctx context.Context, name string) (*Reader, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	r := &Reader{files: directory(name), layouts: make(map[string]layout)}
	if !info.IsDir() {
		if r.files, err = openTar(ctx, name); err != nil {
			return nil, err
		}
	}
	dirs, err := r.files.layouts(ctx)
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	for _, dir := range dirs {
		r.layouts[repositoryOf(dir)] = layout{dir: dir}
	}
	r.split(ctx)
	return r, nil
}

// Unnamed is the repository name of a layout that is directly in the root, and so has no directory
// to take its name from.
//
// Such a layout can mix several repositories, as after "docker save app:1 db:1". If two different
// images have the same tag, the Reader splits the layout by the repository names in the images'
// annotations. In the example, the repositories are then called "./app" and "./db".
const Unnamed = "."

// split divides the layout in the root (Unnamed) into one repository for each repository name in
// its images' annotations. It does so only if different images have the same tag, and every tagged
// image has a repository name.
func (r *Reader) split(ctx context.Context) {
	tags := make(map[string]digest.Digest)
	names := make(map[string]layout)
	clash := false
	err := r.entries(ctx, Unnamed, func(e *entry) error {
		tag, name := tagOf(e.Annotations.Name), e.repository()
		if tag == "" {
			return nil
		}
		if name == "" {
			return ErrNoLayout
		}
		clash = clash || tags[tag] != "" && tags[tag] != e.Digest
		tags[tag], names[Unnamed+"/"+name] = e.Digest, layout{r.layouts[Unnamed].dir, name}
		return nil
	})
	if err == nil && clash {
		delete(r.layouts, Unnamed)
		maps.Copy(r.layouts, names)
	}
}

// Close closes the tar archive. For a directory, it does nothing.
func (r *Reader) Close() error { return r.files.Close() }

// Repositories lists the names of the layouts, in order.
func (r *Reader) Repositories(context.Context) ([]string, error) {
	names := make([]string, 0, len(r.layouts))
	for name := range r.layouts {
		names = append(names, name)
	}
	slices.Sort(names)
	return names, nil
}

// File opens a file that is directly in the root directory, next to the layouts. It also returns
// the file's size.
func (r *Reader) File(name string) (io.ReadCloser, int64, error) { return r.files.open(name) }

// entry holds the fields of a descriptor in index.json that this package uses.
type entry struct {
	MediaType   string        `json:"mediaType"`
	Digest      digest.Digest `json:"digest"`
	Annotations struct {
		Name     string `json:"org.opencontainers.image.ref.name"`
		FullName string `json:"io.containerd.image.name"`
		Kind     string `json:"kind"` // set by "cosign save"
	} `json:"annotations"`
}

// repository returns the repository name from the annotations, or "".
func (e *entry) repository() string {
	return repositoryIn(cmp.Or(e.Annotations.FullName, e.Annotations.Name))
}

// maxIndex limits the size of index.json in bytes. The limit is enough for about a million
// manifests.
const maxIndex = 256 << 20

// Entries calls f for each entry of a layout's index.json. A manifest with several tags has several
// entries. An entry may also have no tag, as for a referrer or for an untagged image that has
// referrers.
func (r *Reader) Entries(ctx context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error {
	return r.entries(ctx, repository, func(e *entry) error {
		if name := e.repository(); name != "" && r.layouts[repository].name != "" && name != r.layouts[repository].name {
			return nil
		}
		return f(e.Digest, e.MediaType, tagOf(e.Annotations.Name))
	})
}

// entries calls f for all entries in the index.json of a repository.
func (r *Reader) entries(ctx context.Context, repository string, f func(*entry) error) error {
	l, ok := r.layouts[repository]
	if !ok {
		return fmt.Errorf("%s: %w", repository, ErrNoLayout)
	}
	name := path.Join(l.dir, indexFile)
	file, size, err := r.files.open(name)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	if size > maxIndex {
		return fmt.Errorf("%s has %d bytes, but the limit is %d", name, size, maxIndex)
	}
	var index struct {
		SchemaVersion int
		Manifests     []entry
	}
	text := transform.NewReader(io.LimitReader(file, maxIndex), unicode.BOMOverride(transform.Nop))
	if err := json.NewDecoder(text).Decode(&index); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	// Some tools write an empty list as null, but they still write the version.
	if index.Manifests == nil && index.SchemaVersion == 0 {
		return fmt.Errorf("%s is damaged: it has no list of manifests", name)
	}
	for i := range index.Manifests {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := f(&index.Manifests[i]); err != nil {
			return err
		}
	}
	return nil
}

// Open opens a blob or a manifest of a layout, and returns its size. It fails with fs.ErrNotExist
// if the layout does not have it. The digest must be valid.
func (r *Reader) Open(_ context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	l, ok := r.layouts[repository]
	if !ok {
		return nil, 0, fmt.Errorf("%s: %w", repository, fs.ErrNotExist)
	}
	return r.files.open(path.Join(l.dir, blobsDir, d.Algorithm().String(), d.Encoded()))
}
