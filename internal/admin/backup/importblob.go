package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// blob adds a blob to the repository. If any repository of the target has the blob, it is
// mounted instead of copied. ok reports whether the repository has it now.
func (r *repositoryImport) blob(ctx context.Context, ref images.Reference) (ok bool, err error) {
	if err := ref.Digest.Validate(); err != nil {
		return false, nil //nolint:nilerr // the caller reports that it is not there
	}
	free, err := r.transfers.Lock(ctx, ref.Digest)
	if err != nil {
		return false, err
	}
	defer free()
	there := false
	err = r.retry(ctx, func() error {
		_, err := r.target.Blob(ctx, r.name, ref.Digest)
		if errors.Is(err, images.ErrBlobUnknown) {
			if r.opt.DryRun {
				var holder string
				holder, err = r.target.Holder(ctx, ref.Digest)
				there = holder != ""
				return err
			}
			_, err = r.target.Mount(ctx, r.name, "", ref.Digest, by)
		}
		there = err == nil
		if errors.Is(err, images.ErrBlobUnknown) {
			return nil
		}
		return err
	})
	switch {
	case err != nil:
		return false, err
	case there && !r.opt.Verify:
		return true, nil
	case there:
		return r.verify(ctx, ref.Digest)
	case r.opt.DryRun:
		return r.plan(ctx, ref.Digest)
	}
	return r.transfer(ctx, ref.Digest)
}

// open opens a blob of the source and returns its size. It returns nil if the blob is
// missing or unreadable.
func (r *repositoryImport) open(ctx context.Context, d digest.Digest) (*reader, int64) {
	content, size, err := r.source.Open(ctx, r.from, d)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			r.problem(Problem{Repository: r.name, Digest: d, Reason: err.Error()})
		}
		return nil, 0
	}
	return &reader{ctx: ctx, from: content, limit: r.limit, count: &r.progress.bytes}, size
}

// first reports whether a blob was not seen before in this run.
func (im *Importer) first(d digest.Digest) bool {
	im.mu.Lock()
	defer im.mu.Unlock()
	defer func() { im.seen[d] = true }()
	return !im.seen[d]
}

// slot waits for one of the Jobs transfer slots.
func (im *Importer) slot(ctx context.Context) (free func(), err error) {
	select {
	case im.slots <- struct{}{}:
		return func() { <-im.slots }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// verify reads a blob of the source, and reports whether its digest matches.
func (r *repositoryImport) verify(ctx context.Context, d digest.Digest) (ok bool, err error) {
	free, err := r.slot(ctx)
	if err != nil {
		return false, err
	}
	defer free()
	content, _ := r.open(ctx, d)
	if content == nil {
		return false, nil
	}
	defer content.Close()
	sum := d.Algorithm().Hash()
	if _, err := io.Copy(sum, content); err != nil {
		if ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		r.problem(Problem{Repository: r.name, Digest: d, Reason: err.Error()})
		return false, nil
	}
	return digest.NewDigest(d.Algorithm(), sum) == d, nil
}

// plan counts a blob that a run would transfer.
func (r *repositoryImport) plan(ctx context.Context, d digest.Digest) (ok bool, err error) {
	content, size := r.open(ctx, d)
	if content == nil {
		return false, nil
	}
	content.Close()
	if r.first(d) {
		r.count(func(done *ImportedRepository) { done.Blobs++; done.Bytes += size })
	}
	if r.opt.Verify {
		return r.verify(ctx, d)
	}
	return true, nil
}

// transfer copies a blob, whose digest the target verifies.
func (r *repositoryImport) transfer(ctx context.Context, d digest.Digest) (ok bool, err error) {
	free, err := r.slot(ctx)
	if err != nil {
		return false, err
	}
	defer free()
	err = r.retry(ctx, func() error {
		content, size := r.open(ctx, d)
		if content == nil {
			return &missingBlobError{d}
		}
		defer content.Close()
		_, err := r.target.PutBlob(ctx, r.name, content, d, by)
		if content.err != nil { // the source failed, not the target
			r.problem(Problem{Repository: r.name, Digest: d, Reason: content.err.Error()})
			return &missingBlobError{d}
		}
		if err == nil {
			r.count(func(done *ImportedRepository) { done.Blobs++; done.Bytes += size })
		}
		return err
	})
	var lacks *missingBlobError
	if errors.As(err, &lacks) || errors.Is(err, images.ErrDigestMismatch) {
		return false, nil
	}
	return err == nil, err
}

// reader reads a blob of the source and records read errors, to distinguish them from
// errors of the target.
type reader struct {
	ctx   context.Context
	from  io.ReadCloser
	limit *throttle.Limiter
	count *atomic.Int64
	err   error
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	r.count.Add(int64(n))
	if err := r.limit.Wait(r.ctx, n); err != nil {
		return n, err
	}
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = err
	}
	return n, err
}

func (r *reader) Close() { _ = r.from.Close() }
