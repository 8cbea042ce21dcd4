// Package distfs reads the storage of CNCF Distribution's filesystem and s3 drivers, versions 2 and
// 3. It never writes, so the Distribution registry that owns the storage may keep running.
//
// In that storage, a link is a small file that contains a digest. Links record the layers,
// manifests, and tags of a repository.
package distfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
)

// databaseLock is a marker file that GitLab's registry creates if it keeps its tags in a database
// instead of in the storage.
const databaseLock = "/docker/registry/lockfiles/database-in-use"

// ErrDatabase means that the storage belongs to a GitLab registry that keeps its tags in a
// database. The files of such a storage do not show which images the registry has.
var ErrDatabase = errors.New("this is the storage of GitLab with a metadata database, so its tags are obsolete or missing; import from the registry's URL instead")

// Reader reads the images in the root directory of a registry.
type Reader struct{ root string } // root is Distribution's setting storage.filesystem.rootdirectory

// Open opens the Distribution storage in dir. dir may be the registry's "rootdirectory", or its
// subdirectory docker, docker/registry, or docker/registry/v2. Open returns nil if dir contains no
// such storage. It can fail with ErrDatabase.
func Open(dir string) (*Reader, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	inside := filepath.FromSlash(filepath.Dir(distpath.Repositories)) // /docker/registry/v2
	for ; ; inside = filepath.Dir(inside) {
		root, ok := strings.CutSuffix(dir, strings.TrimSuffix(inside, string(filepath.Separator)))
		if ok {
			s := &Reader{root}
			if _, err := os.Stat(s.path(databaseLock)); err == nil {
				return nil, ErrDatabase
			}
			if info, err := os.Stat(s.path(distpath.Repositories)); err == nil && info.IsDir() {
				return s, nil
			} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
		if len(inside) <= 1 {
			return nil, nil
		}
	}
}

func (s *Reader) path(p string) string { return filepath.Join(s.root, filepath.FromSlash(p)) }

// Close does nothing.
func (s *Reader) Close() error { return nil }

// Repositories returns the sorted names of the repositories that have a _manifests directory. That
// directory may be empty.
func (s *Reader) Repositories(ctx context.Context) (names []string, err error) {
	top := s.path(distpath.Repositories)
	err = filepath.WalkDir(top, func(p string, d fs.DirEntry, err error) error {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, fs.ErrNotExist) && p != top: // the directory was removed during the walk
			return nil
		case err != nil:
			return err
		case !d.IsDir() || !strings.HasPrefix(d.Name(), "_"):
			return nil
		case d.Name() == distpath.Manifests:
			name, err := filepath.Rel(top, filepath.Dir(p))
			if err != nil {
				return err
			}
			names = append(names, filepath.ToSlash(name))
		}
		return fs.SkipDir
	})
	slices.Sort(names)
	return names, err
}

// Entries calls f for each manifest of a repository, and then for each tag, from the oldest tag to
// the newest. The media type is always empty. A tag may point to a missing manifest. If a tag's
// link file is corrupted, f receives the file's raw content in place of a digest.
func (s *Reader) Entries(ctx context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error {
	algorithms, err := list(s.path(distpath.Revisions(repository)))
	if err != nil {
		return err
	}
	for _, algorithm := range algorithms {
		revisions, err := list(s.path(distpath.Revisions(repository) + "/" + algorithm))
		if err != nil {
			return err
		}
		for _, hex := range revisions {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			d := distpath.Digest{Algorithm: algorithm, Hex: hex}
			_, err := os.Stat(s.path(distpath.ManifestLink(repository, d)))
			if errors.Is(err, fs.ErrNotExist) { // the manifest was deleted
				continue
			}
			if err == nil {
				err = f(digest.Digest(d.String()), "", "")
			}
			if err != nil {
				return err
			}
		}
	}
	tags, err := s.tags(repository)
	if err != nil {
		return err
	}
	for _, tag := range tags {
		link, err := s.readLink(distpath.TagLink(repository, tag.name))
		if errors.Is(err, fs.ErrNotExist) { // the tag was deleted
			continue
		}
		if err == nil {
			err = f(digest.Digest(link), "", tag.name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type tag struct {
	name string
	set  time.Time
}

// tags returns the tags of a repository, from the oldest to the newest.
func (s *Reader) tags(repository string) ([]tag, error) {
	names, err := list(s.path(distpath.Tags(repository)))
	if err != nil {
		return nil, err
	}
	tags := make([]tag, 0, len(names))
	for _, name := range names {
		if info, err := os.Stat(s.path(distpath.TagLink(repository, name))); err == nil {
			tags = append(tags, tag{name, info.ModTime()})
		}
	}
	slices.SortStableFunc(tags, func(a, b tag) int { return a.set.Compare(b.set) })
	return tags, nil
}

// list returns the sorted names in a directory. It returns no names if the directory does not
// exist.
func list(dir string) (names []string, err error) {
	d, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	names, err = d.Readdirnames(-1)
	slices.Sort(names)
	return names, errors.Join(err, d.Close())
}

// maxLink limits how many bytes of a link file are read.
const maxLink = 1 << 10

func (s *Reader) readLink(p string) (string, error) {
	f, _, err := openFile(s.path(p))
	if err != nil {
		return "", err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxLink))
	return strings.TrimSpace(string(b)), errors.Join(err, f.Close())
}

// Open opens a manifest or a blob of a repository, and returns its size. It returns fs.ErrNotExist
// if the repository has no link file for d. d must be a valid digest.
func (s *Reader) Open(_ context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	path, err := resolve(repository, d, s.readLink)
	if err != nil {
		return nil, 0, err
	}
	return openFile(s.path(path))
}

// resolve returns the path of the data file for the blob or manifest d of a repository.
// Distribution stores all content under its SHA-256 digest, even if d uses another algorithm.
// resolve reads that SHA-256 digest from the repository's link file for d.
func resolve(repository string, d digest.Digest, readLink func(path string) (string, error)) (string, error) {
	of := distpath.Digest{Algorithm: d.Algorithm().String(), Hex: d.Encoded()}
	link, err := readLink(distpath.LayerLink(repository, of))
	if errors.Is(err, fs.ErrNotExist) {
		link, err = readLink(distpath.ManifestLink(repository, of))
	}
	if err != nil {
		return "", err
	}
	stored, ok := distpath.ParseDigest(link)
	if !ok {
		return "", fmt.Errorf("the link to %s in %s is damaged: %q", d, repository, link)
	}
	return distpath.BlobData(stored), nil
}

// openFile opens a regular file. It refuses other kinds of files, such as named pipes, because
// opening them could block.
func openFile(name string) (*os.File, int64, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	return f, info.Size(), err
}
