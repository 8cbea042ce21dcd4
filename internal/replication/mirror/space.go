package mirror

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// part returns a blob's repository, digest, and size as a mirrorcache.Part, which is how package
// mirrorcache accounts for the space that the blob uses.
func (s cache) part(repository string, d digest.Digest, size int64) mirrorcache.Part {
	return mirrorcache.Part{Repository: s.name(repository), Digest: d, Size: size}
}

// blobSizes returns the sizes that a manifest states for its blobs.
func blobSizes(manifest *images.Manifest) mirrorcache.Sizes {
	sizes := mirrorcache.Sizes{}
	for _, b := range blobsOf(manifest) {
		sizes[b.Digest] = b.Size
	}
	return sizes
}

// putManifest stores a manifest if there is space for it.
func (s cache) putManifest(ctx context.Context, repository string, put images.PutManifest) (*images.Manifest, error) {
	if err := s.markIfListed(ctx, repository); err != nil {
		return nil, err
	}
	put.Way = permit.Cache
	put.Origin = s.origin
	part := s.part(repository, put.Digest, int64(len(put.Content)))
	part.Manifest = true
	if err := s.space.Reserve(ctx, part); err != nil {
		return nil, err
	}
	m, err := s.store.PutManifest(ctx, part.Repository, put)
	if err != nil {
		s.space.Release(ctx, part)
	}
	return m, err
}

// withReservation reserves cache space for a blob, and then calls fetch, which must download and
// store the blob. If there is no space, it returns an error, so that the blob is proxied instead.
// If upstream states no size, the manifest's counts. A blob with neither is always fetched.
func (d *download) withReservation(ctx context.Context, fetch func() (*images.Blob, error)) (*images.Blob, error) {
	s := d.m.cache
	part := s.part(d.repository, d.digest, d.size)
	part.Received = d.received
	if d.size < 0 {
		part.Size, _ = d.m.listedSize(ctx, d.repository, d.digest)
	}
	if s.space.Stats().Space > 0 {
		if image, _ := d.m.pulledImageOf(ctx, d.repository, d.digest); image != nil {
			part.Image = blobSizes(image)
		}
	}
	if err := s.space.Reserve(ctx, part); err != nil && part.Size > 0 {
		return nil, err
	}
	b, err := fetch()
	if err != nil {
		s.space.Release(ctx, part)
		return nil, err
	}
	part.Size = b.Size
	s.space.Keep(ctx, part)
	return b, nil
}

var errEndless = errors.New("the response is longer than mirror.space, and than twice the size in the blob's manifest")

// limitLength keeps a response without a length from filling the disk of a limited cache. The limit
// is generous, because a manifest can be wrong.
func (u *upload) limitLength(ctx context.Context, response io.Reader) io.Reader {
	space := u.m.cache.space.Stats().Space
	if u.size >= 0 || space == 0 {
		return response
	}
	size, isListed := u.m.listedSize(ctx, u.repository, u.digest)
	if !isListed {
		return response
	}
	limit := max(space, 2*min(size, math.MaxInt64/2))
	tooLong := &remote.Error{Upstream: u.m.up.URL.Host, Sent: "a blob that is much longer than its manifest states", Err: errEndless}
	return &limitedReader{from: response, left: limit - u.have, tooLong: tooLong}
}

// limitedReader fails with tooLong if its source has more than left bytes.
type limitedReader struct {
	from    io.Reader
	left    int64
	tooLong error
}

func (r *limitedReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.left -= int64(n)
	if r.left < 0 {
		return 0, r.tooLong
	}
	return n, err
}

// levelOf returns the log level for a failure to store content. A full cache is normal, and is
// logged only for debugging.
func levelOf(err error) slog.Level {
	if errors.Is(err, mirrorcache.ErrNoSpace) {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}
