package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// resumableSize is the minimum size of a blob that is stored through a resumable upload. For
	// smaller blobs, being able to resume is not worth the additional writes.
	resumableSize = 8 << 20
	// maxInterruptions is how many times the transfer of a blob may be interrupted before the
	// transfer fails. An attempt that has stored at least minProgress bytes does not count towards
	// this limit.
	maxInterruptions = 3
	minProgress      = 1 << 20
)

// blob adds a blob to the repository, unless an earlier call for the same blob has already
// succeeded or failed. If search is not nil, it first tries a delta.
func (r *Repository) blob(ctx context.Context, ref images.Reference, search *baseSearch) error {
	if ref.Digest.Validate() != nil {
		return badBlob(ref.Digest)
	}
	unlock, err := r.copier.transfers.Lock(ctx, ref.Digest)
	if err != nil {
		return err
	}
	defer unlock()
	if known, err := r.blobs.get(ref.Digest); known {
		return err
	}
	// A full disk stays full for a while, and each retry would download the blob again.
	isPermanent := func(err error) bool { return IsRefusal(err) || kv.IsNoSpace(err) }
	err = Retry(ctx, FirstPause, isPermanent, func() error { return r.tryBlob(ctx, ref, search) })
	if err == nil {
		r.copier.opt.Admissions.unstored(ref.Digest).Store(0)
	}
	if ctx.Err() == nil {
		r.blobs.add(ref.Digest, err)
	}
	return err
}

func (r *Repository) tryBlob(ctx context.Context, ref images.Reference, search *baseSearch) error {
	opt := &r.copier.opt
	there, err := r.mount(ctx, ref.Digest)
	if err != nil {
		return err
	}
	if there && !opt.Verify {
		return nil
	}
	if !there && !opt.DryRun {
		base, end := r.awaitBase(ctx, search)
		err := r.fetch(ctx, ref, search, base)
		end(err == nil)
		return err
	}
	release, err := r.copier.acquireSlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	if !there {
		return r.plan(ctx, ref)
	}
	if err := r.verify(ctx, ref); !errors.Is(err, ErrOmitted) {
		return err
	}
	return nil
}

// fetch waits for a slot, and downloads a blob unless the storage was recently too full for it.
func (r *Repository) fetch(ctx context.Context, ref images.Reference, search *baseSearch, base *layer) error {
	release, err := r.copier.acquireSlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	if err := r.copier.full.check(ref.Size); err != nil {
		return err
	}
	if search == nil {
		_, err = r.download(ctx, ref, false)
	} else {
		err = r.downloadLayer(ctx, search.layer, base)
	}
	if kv.IsNoSpace(err) {
		r.copier.full.refused(ref.Size, err)
	}
	return err
}

func badBlob(d digest.Digest) error {
	return fmt.Errorf("the referenced blob %s is %w", d, errBadBlob)
}

// sourceError converts an error that the source returned for the blob d into an error that names
// the blob, and says whether the blob is missing or unreadable.
func sourceError(d digest.Digest, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return badBlob(d)
	}
	return fmt.Errorf("the referenced blob %s %w: %w", d, errUnreadable, err)
}

// mount tries to avoid the download of a blob. It returns true if the target repository already has
// the blob, or if the blob could be mounted from another repository of the target.
func (r *Repository) mount(ctx context.Context, d digest.Digest) (there bool, err error) {
	target, opt := r.copier.target, &r.copier.opt
	presence, err := target.FindBlob(ctx, r.to, d)
	if err != nil {
		return false, err
	}
	if presence != images.BlobIsKnown {
		return presence == images.BlobIsThere, nil
	}
	if err := r.copier.gate.CheckPurgedBlob(ctx, r.to, d); err != nil {
		return false, err
	}
	if opt.DryRun {
		holder, err := target.Holder(ctx, d)
		return holder != "", err
	}
	_, err = target.MountAny(ctx, r.to, opt.Reuse, d, opt.Actor.Name)
	if errors.Is(err, images.ErrBlobUnknown) {
		return false, nil
	}
	return err == nil, err
}

// verify reads a blob from the source, and checks its digest.
func (r *Repository) verify(ctx context.Context, ref images.Reference) error {
	verifier := ref.Digest.Verifier()
	err := r.stream(ctx, ref, 0, func(content io.Reader) error {
		_, err := io.Copy(verifier, content)
		return err
	})
	if err == nil && !verifier.Verified() {
		return badBlob(ref.Digest)
	}
	return err
}

// plan counts, in a dry run, a blob that a real run would transfer.
func (r *Repository) plan(ctx context.Context, ref images.Reference) error {
	size, err := r.copier.source.Size(ctx, r.from, ref)
	if err != nil {
		return sourceError(ref.Digest, err)
	}
	if r.copier.planned.add(ref.Digest, nil) {
		r.count(func(n *Counts) { n.Blobs++; n.Bytes += size })
	}
	if r.copier.opt.Verify {
		return r.verify(ctx, ref)
	}
	return nil
}

// download transfers a blob from the source to the target. The target verifies the digest. If the
// blob's upload may begin with the output of a failed delta, keptOutput says whether it was used.
func (r *Repository) download(ctx context.Context, ref images.Reference, mayHaveDeltaOutput bool) (keptOutput bool, err error) {
	stream := func(offset int64, consume func(io.Reader) error) error { return r.stream(ctx, ref, offset, consume) }
	for interruptions := 0; interruptions < maxInterruptions; {
		var added int64
		added, err = r.receive(ctx, ref, stream)
		var broken interruption
		switch {
		case err == nil:
			return mayHaveDeltaOutput, nil
		case ctx.Err() != nil:
			return mayHaveDeltaOutput, context.Cause(ctx)
		case errors.Is(err, images.ErrDigestMismatch):
			err = badBlob(ref.Digest)
			wasWhole := ref.Size < resumableSize || added >= ref.Size
			if !r.copier.blameRanges(ref.Digest) && wasWhole {
				return false, err
			}
			// The damage may be in a range, or in the part that an earlier attempt stored. Download
			// the whole blob again. A wrong delta says nothing about the blob, so it does not
			// count.
			if !mayHaveDeltaOutput {
				interruptions++
			}
			mayHaveDeltaOutput = false
		case !errors.As(err, &broken):
			return mayHaveDeltaOutput, err
		case added < minProgress:
			interruptions++
		}
	}
	return mayHaveDeltaOutput, err
}

// blameRanges reports a digest mismatch to a source that downloads in parallel ranges. It returns
// true if those may be the cause.
func (c *Copier) blameRanges(d digest.Digest) bool {
	source, ok := c.source.(interface{ BlameRanges(digest.Digest) bool })
	return ok && source.BlameRanges(d)
}

// streamFunc passes the content of a blob from an offset on to consume.
type streamFunc func(offset int64, consume func(io.Reader) error) error

// receive makes one attempt to store a blob. If the blob is resumable, it returns how many bytes it
// has added to the upload.
func (r *Repository) receive(ctx context.Context, ref images.Reference, stream streamFunc) (added int64, err error) {
	stream = r.withProgress(ref, stream)
	var b *images.Blob
	if ref.Size < resumableSize {
		err = stream(0, func(content io.Reader) (err error) {
			b, err = r.copier.target.PutBlob(ctx, r.to, content, ref.Digest, r.copier.opt.Actor.Name)
			return err
		})
	} else {
		b, added, err = r.resume(ctx, ref, stream)
	}
	if err == nil {
		r.count(func(n *Counts) { n.Blobs++; n.Bytes += b.Size })
	}
	return added, err
}

// resume continues the upload of a blob, and returns how many bytes it has added to the upload. It
// cancels an upload whose content is wrong.
func (r *Repository) resume(ctx context.Context, ref images.Reference, stream streamFunc) (b *images.Blob, added int64, err error) {
	target := r.copier.target
	upload, err := r.upload(ctx, ref.Digest)
	if err != nil {
		return nil, 0, err
	}
	if upload.Size < ref.Size {
		err = stream(upload.Size, func(content io.Reader) error {
			now, err := target.Append(ctx, r.to, upload.ID, upload.Size, ref.Digest.Algorithm(), content)
			added = now.Size - upload.Size
			return err
		})
	}
	if err == nil {
		b, err = target.Finish(ctx, r.to, upload.ID, -1, nil, ref.Digest, r.copier.opt.Actor.Name)
	}
	if errors.Is(err, images.ErrDigestMismatch) || (errors.Is(err, delta.ErrInvalid) && added > 0) {
		if err := target.CancelUpload(ctx, r.to, upload.ID); err != nil {
			return nil, added, err
		}
	}
	return b, added, err
}

// upload returns the unfinished upload of a blob, or a new upload if there is none.
func (r *Repository) upload(ctx context.Context, d digest.Digest) (images.Upload, error) {
	return r.copier.target.NamedUpload(ctx, r.to, fmt.Sprint("transfer ", r.to, "@", d))
}

// interruption is an error that the source returned after it had begun to send a blob.
type interruption struct{ error }

func (e interruption) Unwrap() error { return e.error }

// stream opens a blob of the source at an offset, and passes a rate-limited reader to consume. It
// wraps a failure to read from the source in an interruption.
func (r *Repository) stream(ctx context.Context, ref images.Reference, offset int64, consume func(io.Reader) error) error {
	content, err := r.copier.source.Blob(ctx, r.from, ref, offset)
	if err != nil {
		return sourceError(ref.Digest, err)
	}
	defer func() { _ = content.Close() }()
	metered := &reader{ctx: ctx, from: content, copier: r.copier}
	if err = consume(metered); metered.err != nil {
		return interruption{sourceError(ref.Digest, metered.err)}
	}
	return err
}

// reader counts and rate-limits the bytes of a blob. It records a read error, so that the caller
// can distinguish it from errors of the target.
type reader struct {
	ctx    context.Context //nolint:containedctx // Read has no context.
	from   io.Reader
	copier *Copier
	bytes  int64
	err    error
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	r.bytes += int64(n)
	r.copier.bytes.Add(int64(n))
	if err := r.copier.limit.Wait(r.ctx, n); err != nil {
		return n, err
	}
	// Only a bare io.EOF marks the end of the blob. An error that wraps io.EOF means that the
	// connection has broken.
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}
