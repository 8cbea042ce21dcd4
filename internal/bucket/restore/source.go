package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Source presents a snapshot as an importer.Source. It offers an image only if all of the image's
// blobs are in the bucket. If a tag's image lacks a blob, the tag falls back to the newest complete
// image that it pointed to earlier.
type Source struct {
	Snapshot layout.Name
	Time     time.Time // when the snapshot was taken
	// At is the Choice.At that selects the snapshot. It is later than Time for the first snapshot
	// of a branch, which is taken before the branch is opened.
	At time.Time
	// Skipped lists what is missing from the Source: images that were left out, tags that fell back
	// to an earlier image, and snapshots or parts that could not be read.
	Skipped []images.Problem
	// Bytes is the total size of the snapshot's blobs.
	Bytes int64

	bucket  *layout.Bucket
	history *layout.History // the listing from which the snapshot was chosen
	// objects holds the bucket's objects for each blob, newest first. The map key is the blob's
	// digest in the compact form of db.PackDigest.
	objects map[string][]object
	// unreadable is the error from reading the chosen snapshot, or nil. If it is set, the Source
	// presents an earlier snapshot instead, or only the intact parts of a snapshot.
	unreadable error
	// absent holds blobs that the snapshot needs, but that the bucket lacks. The set may be
	// incomplete, because only one missing blob is recorded for each manifest.
	absent map[digest.Digest]bool

	mu      sync.Mutex       // guards Bytes, damaged, and the catalogs during concurrent reads
	damaged map[string]error // the parts that were found to be unreadable, by key
	// mixed caches facts by the key of the part that holds them. It is used only for parts in the
	// old format, which mixes facts with manifests and tags. The cache saves a second download of
	// such a part.
	mixed map[string][]*layout.Line
	*catalog
	// state is the section of the temporary file that holds the _registry.jsonl file, which
	// PrepareImport builds.
	state section
}

type object struct {
	id       string
	size     int64
	uploaded int64 // the upload time, in Unix milliseconds
	counted  bool  // whether the size has been added to Source.Bytes
}

// SourceOptions configure Open.
type SourceOptions struct {
	Choice
	// Repositories limits the Source to the named repositories and to those nested below them. If
	// it is empty, the Source offers all repositories.
	Repositories []string
	// TempDir is the directory for a file that holds the manifests. Default: os.TempDir.
	TempDir string
}

func (opt *SourceOptions) selects(repository string) bool {
	isBelow := func(s string) bool { return repository == s || strings.HasPrefix(repository, s+"/") }
	return len(opt.Repositories) == 0 || slices.ContainsFunc(opt.Repositories, isBelow)
}

// ErrNoBackup means that the bucket has no snapshots under the given prefix.
var ErrNoBackup = errors.New("holds no backup of a registry")

// readHistory lists the snapshots, and fails with ErrNoBackup if there are none.
func readHistory(ctx context.Context, b *layout.Bucket) (*layout.History, error) {
	if _, err := b.ID(ctx); err != nil && !errors.Is(err, layout.ErrDamaged) {
		return nil, err // The bucket is unreachable, or has a newer format.
	}
	h, err := b.History(ctx)
	if err != nil {
		return nil, err
	}
	if len(h.Entries) == 0 {
		return nil, fmt.Errorf("%s %w; check the prefix", b, ErrNoBackup)
	}
	return h, nil
}

// Open reads the catalog of a snapshot, and lists the blobs. The caller must close the Source.
func Open(ctx context.Context, b *layout.Bucket, opt SourceOptions) (_ *Source, err error) {
	ctx = s3.WithBackoff(ctx)
	h, err := readHistory(ctx, b)
	if err != nil {
		return nil, err
	}
	candidates, err := opt.candidates(ctx, b, h)
	if err != nil {
		return nil, err
	}
	s := &Source{bucket: b, history: h, damaged: make(map[string]error), mixed: make(map[string][]*layout.Line)}
	if err := s.listObjects(ctx); err != nil {
		return nil, err
	}
	file, err := newSpool(opt.TempDir)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = file.Close()
		}
	}()
	// First try to read each candidate snapshot in full. If that fails for all of them, try again
	// without their damaged parts. Snapshots share parts, so one damaged part can affect every
	// candidate.
	for _, read := range []func(context.Context, layout.Name) error{s.read, s.salvage} {
		s.Skipped = nil
		for _, e := range candidates {
			s.catalog = newCatalog(file, opt.selects)
			if err = read(ctx, e.Name); err == nil {
				s.findAbsent()
				return s, s.resolve(ctx, h)
			} else if !isUnreadable(err) {
				return nil, err
			}
			s.unreadable = cmp.Or(s.unreadable, err)
			s.Skipped = append(s.Skipped, images.Problem{Reason: fmt.Sprintf("skipped the snapshot %s: %v", e, err)})
		}
	}
	return nil, err
}

// findAbsent fills s.absent with the blobs that the snapshot needs but the bucket lacks. It must be
// called before resolve removes the incomplete images from the catalog.
func (s *Source) findAbsent() {
	s.absent = make(map[digest.Digest]bool)
	for _, r := range s.repositories {
		for _, m := range r.manifests {
			if db.ValidateDigest(m.missing) == nil {
				s.absent[m.missing] = true
			}
		}
	}
}

func (s *Source) listObjects(ctx context.Context) error {
	s.objects = make(map[string][]object)
	return s.bucket.Blobs(ctx, func(d digest.Digest, o s3.Object) error {
		name := db.PackDigest(d)
		// Clone the ID, because a substring would keep the whole key in memory.
		all := append(s.objects[name], object{id: strings.Clone(path.Base(o.Key)), size: o.Size, uploaded: o.Modified.UnixMilli()})
		slices.SortStableFunc(all, func(a, b object) int { return cmp.Compare(b.uploaded, a.uploaded) })
		s.objects[name] = all
		return nil
	})
}

// Close removes the temporary file in which the Source keeps the snapshot's manifests and tags.
func (s *Source) Close() error { return s.spool.Close() }

// Repositories implements importer.Source.
func (s *Source) Repositories(context.Context) ([]string, error) {
	return slices.Sorted(maps.Keys(s.repositories)), nil
}

// Entries implements importer.Source.
func (s *Source) Entries(_ context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error {
	r := s.repositories[repository]
	for _, m := range r.manifests {
		if err := f(m.digest, m.mediaType.Value(), ""); err != nil {
			return err
		}
	}
	for _, t := range r.tags {
		if m := r.manifest(t.digest); m != nil {
			if err := f(m.digest, m.mediaType.Value(), t.name); err != nil {
				return err
			}
		}
	}
	return nil
}

// Open implements importer.Source.
func (s *Source) Open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	if m := s.repositories[repository].manifest(d); m != nil {
		content, err := s.spool.read(m.content)
		return io.NopCloser(bytes.NewReader(content)), m.content.size, err
	}
	for _, o := range s.objects[db.PackDigest(d)] {
		if r, size, err := s3.Open(s3.WithBackoff(ctx), s.bucket, layout.BlobKey(d, o.id)); !errors.Is(err, s3.ErrNotFound) {
			return r, size, err
		}
	}
	return nil, 0, fs.ErrNotExist
}

// evicted decides whether a blob can stay in the bucket as an evicted blob. If so, it returns the
// location of the blob's newest object, and otherwise nil. The blob can stay if it is larger than
// limit bytes, and if that object has the size that the manifest states (statedSize).
func (s *Source) evicted(d digest.Digest, statedSize, limit int64) *format.Evicted {
	if objects := s.objects[db.PackDigest(d)]; len(objects) > 0 && objects[0].size == statedSize && statedSize > limit {
		return &format.Evicted{Size: statedSize, Object: objects[0].id}
	}
	return nil
}

// File returns the tag histories, the list of blocked images, and the tokens, in the form of an
// export's _registry.jsonl file. PrepareImport must be called first.
func (s *Source) File(name string) (io.ReadCloser, int64, error) {
	if name != statefile.Name {
		return nil, 0, fs.ErrNotExist
	}
	return io.NopCloser(s.spool.open(s.state)), s.state.size, nil
}
