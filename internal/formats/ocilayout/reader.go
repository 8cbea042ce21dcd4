// Package ocilayout reads and writes OCI image layouts, one for each repository,
// as zot stores them: in a directory that has the repository's name, below one that
// all share. A tar of that will do, too.
package ocilayout

import (
	"bufio"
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
)

// What a layout consists of.
const (
	indexFile  = v1.ImageIndexFile
	layoutFile = v1.ImageLayoutFile
	blobsDir   = v1.ImageBlobsDir
)

// files are those of a directory or a tar. Names have slashes and are clean.
type files interface {
	// open opens a regular file, and returns its size.
	open(name string) (io.ReadCloser, int64, error)
	// layouts lists the directories with a file oci-layout, except those in the
	// blobs of others.
	layouts(ctx context.Context) ([]string, error)
	// blobs calls f for each blob, but once for those that are one file.
	blobs(ctx context.Context, f func(name string, d digest.Digest) error) error
	io.Closer
}

// Reader reads layouts. It is safe for concurrent use.
type Reader struct {
	files   files
	layouts map[string]layout // by repository
}

// layout is where the images of a repository are.
type layout struct {
	dir  string
	name string // that its images give themselves; "": any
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

// Unnamed is the name of a repository whose layout is not in a directory below the
// one that was opened, but is that itself. If images in it have the same tag, as several
// that docker save has written, there is a repository below Unnamed for each name that
// they give themselves.
const Unnamed = "."

// split makes the repositories below Unnamed, if every tag comes with a name.
func (r *Reader) split(ctx context.Context) {
	tags, names, clash := make(map[string]digest.Digest), make(map[string]layout), false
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

// Close closes the tar.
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

// File opens another file beside the layouts.
func (r *Reader) File(name string) (io.ReadCloser, int64, error) { return r.files.open(name) }

// entry has the fields of one in index.json that are of use here.
type entry struct {
	MediaType   string        `json:"mediaType"`
	Digest      digest.Digest `json:"digest"`
	Annotations struct {
		Name     string `json:"org.opencontainers.image.ref.name"`
		FullName string `json:"io.containerd.image.name"`
	} `json:"annotations"`
}

// repository returns the name that an image gives its repository; "" for none.
func (e *entry) repository() string {
	return repositoryIn(cmp.Or(e.Annotations.FullName, e.Annotations.Name))
}

// maxIndex bounds index.json: a million manifests.
const maxIndex = 256 << 20

// Entries calls f for each entry of a layout's index.json. A manifest with several
// tags has several entries; one without a tag may be the subject, or a referrer, of
// others.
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
		return fmt.Errorf("%s has %d bytes, at most %d are possible", name, size, maxIndex)
	}
	var index struct{ Manifests []entry }
	text := bufio.NewReader(io.LimitReader(file, maxIndex))
	if mark, _ := text.Peek(3); string(mark) == "\ufeff" { // an editor has saved it
		_, _ = text.Discard(len(mark))
	}
	if err := json.NewDecoder(text).Decode(&index); err != nil {
		return fmt.Errorf("%s: %w", name, err)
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

// Open opens a blob or a manifest of a layout, and returns its size. It fails with
// fs.ErrNotExist if the layout does not have it. The digest must be valid.
func (r *Reader) Open(_ context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	l, ok := r.layouts[repository]
	if !ok {
		return nil, 0, fmt.Errorf("%s: %w", repository, fs.ErrNotExist)
	}
	return r.files.open(path.Join(l.dir, blobsDir, d.Algorithm().String(), d.Encoded()))
}
