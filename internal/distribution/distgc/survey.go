package distgc

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// kind is the role of a file. Files only refer to files of the same or an earlier kind.
type kind int

const (
	blob kind = iota
	layerLink
	historyEntry
	referrerRecord
	revision
	tag
)

// file is what a survey has seen at a path.
type file struct {
	path       string
	kind       kind
	repository string
	// digest names the blob, layer, or manifest that the file belongs to. It is zero for a tag.
	digest distpath.Digest
	target distpath.Digest // the content of a link, or else digest

	exists    bool
	isDeleted bool // by a client, or by Distribution's collector
	version   format.Timestamp
	marked    time.Time // zero without a mark
	size      int64
}

// survey holds the listed files of a store. It is no snapshot: it has every file that existed from
// its beginning to its end, and may have others.
type survey struct {
	fs        *driverfs.FS
	progress  *progress
	files     map[string]*file
	manifests map[distpath.Digest]*manifest // of the revisions; a nil value means that the blob is gone
	used      map[string]bool               // by path
}

// read surveys the given kinds of files in that order. Pushes write the parts of an image first, so
// a survey that also reads them first seldom finds them unused.
func (s *survey) read(ctx context.Context, kinds ...kind) error {
	repositories, err := s.repositories(ctx)
	if err != nil {
		return err
	}
	for _, k := range kinds {
		files, err := s.list(ctx, k, repositories)
		if err != nil {
			return err
		}
		s.progress.expect(len(files))
		if err := each(ctx, files, s.readFile); err != nil {
			return err
		}
		for _, f := range files {
			s.files[f.path] = f
		}
	}
	return s.readManifests(ctx)
}

// repositories returns the names of all repositories, and of the directories that contain them.
func (s *survey) repositories(ctx context.Context) (names []string, err error) {
	for dirs := []string{distpath.Repositories}; len(dirs) > 0; {
		if dirs, err = s.below(ctx, dirs, 1); err != nil {
			return nil, err
		}
		dirs = slices.DeleteFunc(dirs, func(dir string) bool { return strings.HasPrefix(path.Base(dir), "_") })
		for _, dir := range dirs {
			names = append(names, strings.TrimPrefix(dir, distpath.Repositories+"/"))
		}
	}
	return names, nil
}

// below returns the paths that are the given number of levels below the directories.
func (s *survey) below(ctx context.Context, dirs []string, levels int) ([]string, error) {
	for range levels {
		var mu sync.Mutex
		var found []string
		err := each(ctx, dirs, func(ctx context.Context, dir string) error {
			entries, err := s.fs.ListAll(ctx, dir)
			if errors.Is(err, driverfs.ErrNotExist) {
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			for _, e := range entries {
				found = append(found, dir+"/"+e.Name)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		dirs = found
	}
	slices.Sort(dirs)
	return dirs, nil
}

// list returns the files of one kind without reading them. It ignores unexpected paths.
func (s *survey) list(ctx context.Context, k kind, repositories []string) (files []*file, err error) {
	in := func(dirOf func(repository string) string) (dirs []string) {
		for _, repository := range repositories {
			dirs = append(dirs, dirOf(repository))
		}
		return dirs
	}
	var paths []string
	name := distpath.Link
	switch k {
	case blob:
		name = distpath.Data
		paths, err = s.below(ctx, []string{distpath.Blobs}, 3)
	case layerLink:
		paths, err = s.below(ctx, in(func(r string) string { return path.Join(distpath.Repositories, r, distpath.Layers) }), 2)
	case historyEntry:
		if paths, err = s.below(ctx, in(distpath.Tags), 1); err != nil {
			return nil, err
		}
		for i, dir := range paths {
			at := distpath.Parse(dir)
			paths[i] = distpath.TagIndex(at.Repository, at.Tag)
		}
		paths, err = s.below(ctx, paths, 2)
	case referrerRecord:
		name = ""
		paths, err = s.below(ctx, in(distpath.Referrers), 4)
	case revision:
		paths, err = s.below(ctx, in(distpath.Revisions), 2)
	case tag:
		name = distpath.CurrentLink
		paths, err = s.below(ctx, in(distpath.Tags), 1)
	}
	for _, p := range paths {
		if f, ok := parse(k, path.Join(p, name)); ok {
			files = append(files, f)
		}
	}
	return files, err
}

func parse(k kind, p string) (f *file, ok bool) {
	at := distpath.Parse(p)
	f = &file{path: p, kind: k, repository: at.Repository, digest: at.Digest}
	switch k {
	case tag:
		return f, at.File
	case historyEntry:
		f.digest, ok = distpath.LinkDigest(p)
	case referrerRecord:
		f.repository, f.digest, ok = distpath.ParseReferrerRecord(p)
	default:
		ok = at.File
	}
	f.target = f.digest
	_, isDigest := distpath.ParseDigest(f.digest.String())
	return f, ok && isDigest
}

// readFile fills in the state of a file. It fails at damage that can hide a reference.
func (s *survey) readFile(ctx context.Context, f *file) error {
	defer s.progress.advance()
	found, err := s.fs.Lookup(ctx, f.path)
	if errors.Is(err, driverfs.ErrNotExist) {
		f.isDeleted = !errors.Is(err, driverfs.ErrSwept)
		return nil
	}
	if err != nil {
		return err
	}
	info := found.Info()
	isLink := f.kind == layerLink || f.kind == revision || f.kind == tag
	if isLink && info.Quarantined {
		return Damaged(f.path)
	}
	if info.Open || info.Version == 0 { // An unreadable record has no version to mark.
		return nil
	}
	f.exists = true
	f.version = info.Version
	f.marked = info.Marked
	f.size = info.Size
	if isLink {
		f.target, err = readLink(ctx, found)
	}
	if errors.Is(err, errInvalid) {
		return fmt.Errorf("%w; push its image again, or delete it", err)
	}
	return err
}

// readManifests reads the manifests that are not known yet. That includes those of swept revisions,
// because a push may be keeping them.
func (s *survey) readManifests(ctx context.Context) error {
	isRequired := make(map[distpath.Digest]bool)
	var wanted []distpath.Digest
	for _, f := range s.files {
		if f.kind != revision || f.isDeleted || s.manifests[f.target] != nil {
			continue
		}
		if _, isWanted := isRequired[f.target]; !isWanted {
			wanted = append(wanted, f.target)
		}
		isRequired[f.target] = isRequired[f.target] || f.exists
	}
	s.progress.expect(len(wanted))
	var mu sync.Mutex
	return each(ctx, wanted, func(ctx context.Context, d distpath.Digest) error {
		defer s.progress.advance()
		var m *manifest
		data, err := s.fs.Open(ctx, distpath.BlobData(d))
		if err == nil {
			m, err = readManifest(ctx, data)
		}
		switch {
		case isDamaged(err) && isRequired[d]:
			return Damaged(distpath.BlobData(d))
		case isDamaged(err) || isAbsent(err):
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		s.manifests[d] = m
		return err
	})
}

// trace finds the files in use. The roots are the tags, the referrers whose subject exists, and
// the revisions and layer links that isRoot selects.
func (s *survey) trace(isRoot func(*file) bool) {
	for _, f := range s.files {
		switch {
		case !f.exists:
		case f.kind == tag:
			s.use(f.repository, f.target)
		case f.kind == layerLink && isRoot(f):
			s.use(f.repository, f.digest)
		case f.kind == revision && (isRoot(f) || s.hasSubject(f)):
			s.use(f.repository, f.digest)
		}
	}
}

func (s *survey) hasSubject(referrer *file) bool {
	m := s.manifests[referrer.target]
	if m == nil || m.subject == (distpath.Digest{}) {
		return false
	}
	subject := s.files[distpath.ManifestLink(referrer.repository, m.subject)]
	return subject != nil && subject.exists
}

// use records that a repository needs a digest, and everything that the digest refers to. Like
// Distribution, it ignores whether the digest was named as a layer or as a manifest.
func (s *survey) use(repository string, d distpath.Digest) {
	links := []string{distpath.ManifestLink(repository, d), distpath.LayerLink(repository, d)}
	if s.used[links[0]] {
		return
	}
	s.used[distpath.BlobData(d)] = true
	for _, link := range links {
		s.used[link] = true
	}
	for _, link := range links {
		if f := s.files[link]; f != nil {
			s.use(repository, f.target)
			s.useParts(f)
		}
	}
}

func (s *survey) useParts(link *file) {
	if m := s.manifestOf(link); m != nil {
		for _, d := range slices.Concat(m.layers, m.foreign, m.children) {
			s.use(link.repository, d)
		}
	}
}

// manifestOf returns nil unless f is a revision whose manifest was read.
func (s *survey) manifestOf(f *file) *manifest {
	if f == nil || f.kind != revision || f.isDeleted {
		return nil
	}
	return s.manifests[f.target]
}

func (s *survey) isUsed(f *file) bool {
	switch f.kind {
	case blob:
		return s.used[f.path]
	case tag:
		return true
	case layerLink, revision: // An alias stays as long as the link that it stands for.
		return s.used[f.path] || s.used[linkOf(f.repository, f.target, f.kind == revision)]
	}
	link := distpath.ManifestLink(f.repository, f.digest)
	if owner := s.files[link]; owner != nil {
		return s.isUsed(owner)
	}
	return s.used[link]
}

// fromTheBottom groups files so that each refers only to the files of earlier groups.
func (s *survey) fromTheBottom(files []*file) (groups [][]*file) {
	heights := make(map[*file]int)
	for _, f := range files {
		rank := int(f.kind) + s.height(f, heights)
		for len(groups) <= rank {
			groups = append(groups, nil)
		}
		groups[rank] = append(groups[rank], f)
	}
	return groups
}

// height returns the number of levels of manifests below a revision, and 0 for other files.
func (s *survey) height(f *file, known map[*file]int) int {
	m := s.manifestOf(f)
	if _, isKnown := known[f]; isKnown || m == nil {
		return known[f]
	}
	known[f] = 0 // Invalid aliases could form a cycle.
	for _, d := range m.children {
		known[f] = max(known[f], 1+s.height(s.files[distpath.ManifestLink(f.repository, d)], known))
	}
	return known[f]
}
