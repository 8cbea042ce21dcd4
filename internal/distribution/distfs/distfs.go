// Package distfs reads the storage of CNCF Distribution's filesystem and s3 drivers, versions 2 and
// 3. It never writes, so the Distribution registry that owns the storage may keep running.
//
// In that storage, a link is a small file that contains a digest. Links record the layers,
// manifests, and tags of a repository.
package distfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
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
func (s *Reader) Repositories(ctx context.Context) ([]string, error) {
	names, err := s.repositoriesBelow(ctx, "")
	slices.Sort(names)
	return names, err
}

// repositoriesBelow follows symbolic links, as Distribution does. A cycle ends with the operating
// system's error.
func (s *Reader) repositoriesBelow(ctx context.Context, name string) (names []string, err error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	entries, err := os.ReadDir(s.path(path.Join(distpath.Repositories, name)))
	if name != "" && isAbsent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.Name() == distpath.Manifests {
			names = append(names, path.Clean(name))
		}
		if strings.HasPrefix(e.Name(), "_") {
			continue
		}
		below, err := s.repositoriesBelow(ctx, path.Join(name, e.Name()))
		if err != nil {
			return nil, err
		}
		names = append(names, below...)
	}
	return names, nil
}

// Link is the link file of a manifest or a tag.
type Link struct {
	Tag string // "" for the link of a manifest
	// Digest is not validated. If a tag's link file is corrupted, this is the file's raw content.
	Digest digest.Digest
	Pushed time.Time // the file's modification time, which every push renews
}

// Entries calls f for each of a repository's Links. The media type is always empty.
func (s *Reader) Entries(ctx context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error {
	links, err := s.Links(ctx, repository)
	for _, l := range links {
		if err := f(l.Digest, "", l.Tag); err != nil {
			return err
		}
	}
	return err
}

// PushTimes returns when the tags of a repository were last pushed. With an error, it returns the
// times that it could read.
func (s *Reader) PushTimes(_ context.Context, repository string) (map[string]time.Time, error) {
	links, err := s.tags(repository)
	times := make(map[string]time.Time, len(links))
	for _, l := range links {
		times[l.Tag] = l.Pushed
	}
	return times, err
}

// Links returns the manifests of a repository, and then its tags from the oldest to the newest. A
// tag may point to a missing manifest. With an error, it returns the links that it could read.
func (s *Reader) Links(ctx context.Context, repository string) ([]Link, error) {
	manifests, err := s.manifests(ctx, repository)
	if err != nil {
		return manifests, err
	}
	tags, err := s.tags(repository)
	return append(manifests, tags...), err
}

func (s *Reader) manifests(ctx context.Context, repository string) (links []Link, err error) {
	algorithms, err := list(s.path(distpath.Revisions(repository)))
	if err != nil {
		return nil, err
	}
	for _, algorithm := range algorithms {
		revisions, err := list(s.path(distpath.Revisions(repository) + "/" + algorithm))
		if err != nil {
			return links, err
		}
		for _, hex := range revisions {
			d := distpath.Digest{Algorithm: algorithm, Hex: hex}
			info, err := os.Stat(s.path(distpath.ManifestLink(repository, d)))
			if isAbsent(err) {
				continue
			}
			if err := cmp.Or(context.Cause(ctx), err); err != nil {
				return links, err
			}
			links = append(links, Link{Digest: digest.Digest(d.String()), Pushed: info.ModTime()})
		}
	}
	return links, nil
}

func (s *Reader) tags(repository string) (links []Link, firstErr error) {
	names, firstErr := list(s.path(distpath.Tags(repository)))
	for _, name := range names {
		l, err := s.tag(repository, name)
		if err == nil {
			links = append(links, l)
		} else if !isAbsent(err) {
			firstErr = cmp.Or(firstErr, err)
		}
	}
	slices.SortStableFunc(links, func(a, b Link) int { return a.Pushed.Compare(b.Pushed) })
	return links, firstErr
}

func (s *Reader) tag(repository, name string) (Link, error) {
	info, err := os.Stat(s.path(distpath.TagLink(repository, name)))
	if err != nil {
		return Link{}, err
	}
	content, err := s.readLink(distpath.TagLink(repository, name))
	return Link{Tag: name, Digest: digest.Digest(content), Pushed: info.ModTime()}, err
}

// Written returns the modification time of a manifest's data, or zero if it is unknown. Unlike a
// link, that file is not written again when the manifest is pushed again.
func (s *Reader) Written(d digest.Digest) time.Time {
	stored, ok := distpath.ParseDigest(string(d))
	if !ok {
		return time.Time{}
	}
	info, err := os.Stat(s.path(distpath.BlobData(stored)))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// isAbsent reports whether a path was deleted, or leads through a stray file such as .DS_Store.
func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// list returns the sorted names in a directory. It returns no names if the directory is absent.
func list(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if isAbsent(err) {
		return nil, nil
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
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
