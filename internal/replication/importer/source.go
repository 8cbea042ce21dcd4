package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// catalog lists the repositories that an Importer copies. It is safe for concurrent use.
type catalog interface {
	// Repositories returns the sorted names of all repositories. A source that does not name its
	// repository returns Unnamed.
	Repositories(ctx context.Context) ([]string, error)
}

// Source provides repositories that are stored in files. It is safe for concurrent use.
type Source interface {
	catalog
	// Entries calls f for each tag of a repository, from oldest to newest. It also calls f for
	// untagged manifests, but may omit an untagged manifest that another manifest references.
	// Digests and tags are not validated. The media type and the tag may be empty.
	Entries(ctx context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error
	// Open opens a manifest or a blob of a repository, and returns its size. It returns
	// fs.ErrNotExist if the content does not exist.
	Open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error)
	io.Closer
}

// datedSource is a Source that knows when its tags were pushed, without a state file.
type datedSource interface {
	PushTimes(ctx context.Context, repository string) (map[string]time.Time, error)
}

// listFiles returns the entries of a repository in a Source, with the known push times.
func (im *Importer) listFiles(ctx context.Context, source Source, repository string) (entries []tag, err error) {
	times := im.pushTimes[repository]
	if dated, ok := source.(datedSource); ok {
		times, _ = dated.PushTimes(ctx, repository) // Entries reports the same errors.
		for name, t := range times {
			times[name] = t.Truncate(time.Microsecond) // See format.IsRepaired.
		}
	}
	err = source.Entries(ctx, repository, func(d digest.Digest, mediaType, name string) error {
		entries = append(entries, tag{name: name, digest: d, mediaType: mediaType, rank: times[name]})
		return context.Cause(ctx)
	})
	if layout, ok := source.(*ocilayout.Reader); ok && err == nil {
		return withCosignAttachments(ctx, layout, repository, entries)
	}
	return entries, err
}

// Unnamed is the placeholder name for the repository of a source that has no repository names. If
// several images in such a source have the same tag, each of these images is placed in a separate
// repository below Unnamed.
const Unnamed = ocilayout.Unnamed

// IsUnnamed reports whether a repository is Unnamed, or below it.
func IsUnnamed(repository string) bool { return transfer.Within(repository, []string{Unnamed}) }

// fileContent adapts a Source to transfer.Source.
type fileContent struct {
	Source
	omitted map[digest.Digest]statefile.Export
}

// Content returns the manifests and blobs of a Source, for a transfer.Copier.
func Content(source Source) transfer.Source { return fileContent{Source: source} }

// open opens a blob. If an incremental export left the blob out, the error names the earlier export
// that contains it.
func (f fileContent) open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	if export, omitted := f.omitted[d]; omitted {
		return nil, 0, explainOmitted(export)
	}
	return f.Open(ctx, repository, d)
}

func (f fileContent) Manifest(ctx context.Context, repository string, d digest.Digest, limit int64) (content []byte, mediaType string, err error) {
	r, size, err := f.Open(ctx, repository, d)
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = r.Close() }()
	if size > limit {
		return nil, "", fmt.Errorf("%w: the manifest has %d bytes, but the limit is %d", images.ErrTooLarge, size, limit)
	}
	content, err = io.ReadAll(io.LimitReader(r, limit+1))
	return content, "", err
}

func (f fileContent) Blob(ctx context.Context, repository string, blob images.Reference, offset int64) (io.ReadCloser, error) {
	r, size, err := f.open(ctx, repository, blob.Digest)
	if err != nil {
		return nil, err
	}
	if seeker, ok := r.(io.Seeker); ok {
		_, err = seeker.Seek(min(offset, size), io.SeekStart)
	} else { // A file in a tar archive cannot seek.
		_, err = io.CopyN(io.Discard, r, min(offset, size))
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (f fileContent) Size(ctx context.Context, repository string, blob images.Reference) (int64, error) {
	r, size, err := f.open(ctx, repository, blob.Digest)
	if err != nil {
		return 0, err
	}
	return size, r.Close()
}

// Referrers returns nothing, because a file source already lists referrers among the manifests that
// its Entries method returns.
func (fileContent) Referrers(context.Context, string, digest.Digest) ([]v1.Descriptor, error) {
	return nil, nil
}

// CurrentReferrers returns nothing, because a file source already lists referrers among the
// manifests that its Entries method returns.
func (fileContent) CurrentReferrers(context.Context, string, digest.Digest) ([]v1.Descriptor, error) {
	return nil, nil
}
