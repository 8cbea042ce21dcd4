package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// maxWaitAhead decides whether a range request waits for the blob's download. If the range
	// starts at most this many bytes ahead of the download, the client waits. A range further ahead
	// is normally proxied from upstream. Without this limit, a lazy-pulling client, which reads the
	// end of an archive first, would wait for the whole blob.
	maxWaitAhead = 8 << 20
	// maxPiece is the largest range, in bytes, that a lazy-pulling client is expected to request. A
	// larger range suggests that the client is downloading the whole blob in parallel ranges. Such
	// a client waits up to maxPartWait for the mirror's own download to reach the range, because
	// proxying the range would fetch the same data twice.
	maxPiece    = 4 << 20
	maxPartWait = 20 * time.Second
)

// reader reads a blob while it is fetched.
type reader struct {
	ctx     context.Context
	from    *download
	size    int64 // of the blob
	offset  int64
	left    int64
	inParts bool // see images.RangeRequest
	// isSizeAssumed means that size comes from a manifest, which can be wrong. Only the download
	// verifies it, so no range is read from upstream directly, unless the blob does not fit.
	isSizeAssumed bool
	// now is the underlying reader, which next opens. It reads either the part of the blob that is
	// already downloaded, or directly from upstream. If it is nil, next must be called before
	// reading further.
	now images.BlobReader
}

// next waits for data at the current offset, and opens a reader for that data.
func (r *reader) next() error {
	b, available, err := r.await()
	var failed *remote.Error
	switch {
	case err == nil:
		r.now = b.Reader(r.ctx, r.offset, min(r.left, available-r.offset))
	case errors.Is(err, mirrorcache.ErrNoSpace):
		r.now = r.direct()
	case r.isSizeAssumed, r.ctx.Err() != nil, errors.As(err, &failed), r.from.m.ctx.Err() != nil:
		return err
	default: // After errTooFarAhead or a storage error, the client can still be served from upstream.
		r.now = r.direct()
	}
	return nil
}

// await waits for data at the current offset, and returns how many bytes of that data the client
// may read. The blob's last byte is available only once its digest and its size are verified.
func (r *reader) await() (data *images.Blob, available int64, err error) {
	if r.isSizeAssumed {
		data, err = r.from.after(r.ctx, r.offset)
	} else {
		data, err = r.from.afterIfNear(r.ctx, r.offset, r.left > maxPiece || r.inParts)
	}
	last := r.size - 1
	if err == nil && r.offset == last {
		data, err = r.from.whole(r.ctx)
	}
	switch {
	case err != nil:
		return nil, 0, err
	case !isVerified(data):
		return data, min(data.Size, last), nil
	case data.Size != r.size:
		cause := fmt.Errorf("%s has %d bytes instead of %d", data.Digest, data.Size, r.size)
		return nil, 0, &remote.Error{Upstream: r.from.m.up.URL.Host, Sent: "a blob with an unexpected size", Err: cause}
	}
	return data, data.Size, nil
}

func (r *reader) direct() images.BlobReader {
	return r.from.m.direct(r.ctx, r.from.repository, r.from.digest, r.size, r.offset, r.left)
}

func (r *reader) advance(n int64) { r.offset, r.left = r.offset+n, r.left-n }

func (r *reader) Read(p []byte) (int, error) {
	for r.left > 0 {
		if r.now == nil {
			if err := r.next(); err != nil {
				return 0, err
			}
		}
		n, err := r.now.Read(p)
		r.advance(int64(n))
		if errors.Is(err, io.EOF) {
			err = r.Close()
		}
		if err != nil {
			return n, err
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, io.EOF
}

func (r *reader) WriteTo(w io.Writer) (written int64, err error) {
	for r.left > 0 {
		if r.now == nil {
			if err := r.next(); err != nil {
				return written, err
			}
		}
		n, err := r.now.WriteTo(w)
		r.advance(n)
		written += n
		if err = errors.Join(err, r.Close()); err != nil {
			return written, err
		}
		if n == 0 {
			return written, io.ErrUnexpectedEOF
		}
	}
	return written, nil
}

func (r *reader) Close() error {
	if r.now == nil {
		return nil
	}
	err := r.now.Close()
	r.now = nil
	return err
}

// proxiedBlob returns a blob that is streamed from upstream without being stored.
func (m *Mirror) proxiedBlob(repository string, d digest.Digest, size int64) *images.Blob {
	return images.NewBlob(d, size, func(ctx context.Context, r images.RangeRequest) images.BlobReader {
		return m.direct(ctx, repository, d, size, r.Offset, r.Length)
	})
}

// direct reads from upstream without storing anything.
func (m *Mirror) direct(ctx context.Context, repository string, d digest.Digest, size, offset, length int64) images.BlobReader {
	p := &proxyReader{ctx: ctx, m: m, left: length}
	if length == size {
		p.verifier = d.Verifier()
	}
	end := length
	if offset+length == size {
		end = 0
	}
	p.open = func() (io.ReadCloser, error) { return m.up.Blob(ctx, repository, d, offset, end) }
	return p
}

// proxyReader streams a blob from upstream. It sends its request on the first Read.
type proxyReader struct {
	ctx      context.Context
	open     func() (io.ReadCloser, error)
	m        *Mirror
	left     int64
	verifier digest.Verifier // checks the blob's digest; nil if only a range is read
	from     io.ReadCloser
}

func (p *proxyReader) Read(b []byte) (int, error) {
	if p.left == 0 {
		return 0, io.EOF
	}
	bulk.Yield(p.ctx)
	if p.from == nil {
		from, err := p.open()
		if err != nil {
			return 0, err
		}
		p.from = from
	}
	n, err := p.from.Read(b[:min(int64(len(b)), p.left)])
	p.m.counters.received.Add(uint64(n))
	p.left -= int64(n)
	if p.left > 0 && errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if p.verifier != nil {
		_, _ = p.verifier.Write(b[:n])
		if p.left == 0 && !p.verifier.Verified() { // Withholding the last bytes keeps clients from accepting the blob.
			return 0, p.m.up.Failed(errDigestMismatch)
		}
	}
	return n, err
}

func (p *proxyReader) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, struct{ io.Reader }{p}) }

func (p *proxyReader) Close() error {
	if p.from == nil {
		return nil
	}
	return p.from.Close()
}
