package images

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// The timestamp of an upload's record comes from the upload's length, not from the clock. An upload
// only grows, so its longest version is the newest. "Last writer wins" then keeps that version in
// every group and in every repair, without conditional writes. Two versions of the same length are
// assumed to have the same bytes; the final digest check catches any corruption.
//
// Interpreted as times, all of these timestamps lie in the past, so reading them never advances a
// registry's logical clock. The record's Mtime holds the real time of the last change.
const (
	// uploadShift spreads out the timestamps of consecutive upload lengths, to leave room between
	// them for renewals, which rewrite the record without adding data. An upload's timestamp is
	// (length + 1) << uploadShift.
	uploadShift                      = 12
	uploadEnd       format.Timestamp = 1 << 56
	uploadCancelled                  = uploadEnd
	uploadCompleted                  = uploadEnd + format.Stamps
)

// uploadVersion returns the timestamp for the upload record that replaces the record base. The
// result is normally ts, which the caller has derived from the upload's length, or from the fact
// that the upload has ended.
func uploadVersion(base *format.Record, ts format.Timestamp) format.Timestamp {
	if base != nil && base.Timestamp > uploadCompleted {
		// The timestamp of base comes from the clock, because an older release wrote the record. It
		// is higher than ts, so a write with ts would lose. Use the next timestamp after base.
		return base.Timestamp.Next()
	}
	return ts
}

// minIdle is how long an upload can be idle without any risk that garbage collection removes it. A
// collector waits at least 15 minutes (gc.minUploadIdle), but its clock may be 10 minutes ahead of
// this process's clock. That leaves 5 minutes, less one minute as a safety margin.
const minIdle = timescale.Hour / 15

// uploadRenewalInterval is how often the record of an upload is renewed while the upload receives
// data. The interval is a third of gc.minUploadIdle, which is the idle time after which an upload
// may be removed from a full disk.
const uploadRenewalInterval = timescale.Hour / 12

// renewingReader reads the body of a request. While it receives data, however slowly, it renews the
// record of the upload.
type renewingReader struct {
	io.Reader
	store       *Store
	ctx         context.Context //nolint:containedctx // the context of the request
	upload      **format.Record // points to the caller's variable for the record; *upload is nil until data is stored
	nextRenewal time.Time       // the earliest time of the next renewal
}

func (r *renewingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	rec := *r.upload
	if n == 0 || rec == nil {
		return n, err
	}
	if now := r.store.opt.Now(); now.After(r.nextRenewal) && now.Sub(rec.Mtime.Time()) > uploadRenewalInterval {
		r.nextRenewal = now.Add(uploadRenewalInterval / 5)
		// A failed renewal is ignored here. Errors are reported at the end of the request.
		if renewed, failed := r.store.renewUpload(r.ctx, rec); failed == nil {
			*r.upload = renewed
		}
	}
	return n, err
}

// renewUpload marks an upload as active, so that it is not removed. It fails with ErrUploadUnknown
// if the upload has just been removed.
func (s *Store) renewUpload(ctx context.Context, rec *format.Record) (*format.Record, error) {
	ctx, cancel := s.db.DetachFreeing(ctx) // allowed on a full disk, because it only replaces a record
	defer cancel()
	renewed := *rec
	renewed.Timestamp, renewed.Mtime = rec.Timestamp+format.Stamps, s.records.Now()
	err := s.records.Revive(ctx, &renewed, rec)
	if !errors.Is(err, kv.ErrStale) {
		return &renewed, err
	}
	now, err := s.records.Read(ctx, rec.Name)
	switch {
	case err != nil:
		return nil, err
	case now == nil || now.State != format.StateOpen:
		return nil, ErrUploadUnknown
	case now.Size() != rec.Size():
		return nil, &OffsetError{Want: now.Size(), Got: rec.Size()}
	}
	return now, nil
}

// mayBeCollected reports whether an upload, which may be nil, has been idle for so long that
// garbage collection might remove its chunks at any moment.
func (s *Store) mayBeCollected(upload *format.Record) bool {
	return upload != nil && !upload.Content.Empty() && !upload.Mtime.Time().Add(minIdle).After(s.opt.Now())
}

// checkNotEnded returns ErrUploadUnknown if garbage collection has removed an idle upload since the
// caller read the upload's record.
//
// The upload can still be removed right after this check. The caller must therefore first register
// the new blob as an owner of the upload's chunks, so that garbage collection keeps the chunks.
func (s *Store) checkNotEnded(ctx context.Context, upload *format.Record) error {
	if !s.mayBeCollected(upload) {
		return nil
	}
	now, err := s.records.Read(ctx, upload.Name)
	if err == nil && (now == nil || now.State != format.StateOpen) {
		err = ErrUploadUnknown
	}
	return err
}

// StartUpload returns the ID of a new upload. Nothing is stored until the upload receives data, so
// the Store cannot tell which IDs it has issued. Package api therefore signs the upload URLs, to
// reject IDs that a client has made up.
func (*Store) StartUpload(context.Context, string) (id string, err error) {
	return NewUploadID(), nil
}

// NewUploadID returns a random ID.
func NewUploadID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// Upload is the stored state of an upload.
type Upload struct {
	ID      string
	Size    int64 // the number of bytes stored, which is the offset of the next part
	Started time.Time
	// Digest is the digest of the resulting blob once the upload has been completed, and "" before.
	Digest digest.Digest
}

// Upload returns the state of an upload. An upload that has received no data has a Size of 0.
// Upload fails with ErrUploadUnknown if the upload was cancelled, belongs to another repository, or
// has expired.
func (s *Store) Upload(ctx context.Context, repository, id string) (Upload, error) {
	rec, err := s.readUpload(ctx, repository, id)
	if err != nil {
		return Upload{}, err
	}
	return uploadOf(id, rec), nil
}

// Uploaded returns the stored data of an upload in progress. The data stays readable during the
// upload and for a grace period afterwards. Its digest has not been verified.
func (s *Store) Uploaded(ctx context.Context, repository, id string) (*Blob, error) {
	rec, err := s.readUpload(ctx, repository, id)
	if err != nil {
		return nil, err
	}
	if rec == nil || rec.State != format.StateOpen {
		return nil, fmt.Errorf("upload %s: %w", id, ErrUploadUnknown)
	}
	// Bypass ReadRecord, which serves and tracks blobs by their digests. An upload has no digest,
	// and is never evicted.
	open := func(ctx context.Context, r RangeRequest) BlobReader {
		return s.records.Reader(ctx, rec, r.Offset, r.Length)
	}
	return NewBlob("", rec.Size(), open), nil
}

func uploadOf(id string, rec *format.Record) Upload {
	u := Upload{ID: id}
	if rec == nil {
		return u
	}
	u.Size, u.Started = rec.Size(), rec.Mtime.Time()
	if started, k := binary.Uvarint(rec.Attrs[db.AttrStarted]); k > 0 {
		u.Started = format.Timestamp(started).Time()
	}
	u.Digest = digest.Digest(rec.Attrs[db.AttrDigest])
	return u
}

// readUpload returns the record of an upload. The result is nil if the upload has received no data.
// The result is a tombstone only if the upload was completed.
func (s *Store) readUpload(ctx context.Context, repository, id string) (*format.Record, error) {
	unknown := fmt.Errorf("upload %s: %w", id, ErrUploadUnknown)
	if len(id) > 128 {
		return nil, unknown
	}
	rec, err := s.records.Read(ctx, db.UploadKey(id))
	switch {
	case err != nil:
		return nil, err
	case rec == nil:
		return nil, nil
	case string(rec.Attrs[db.AttrRepository]) != repository:
		return nil, unknown
	case rec.State == format.StateTombstone && rec.Attrs[db.AttrDigest] == nil:
		return nil, unknown
	case rec.State == format.StateOpen && rec.Mtime.Time().Add(s.opt.UploadExpiry).Before(s.opt.Now()):
		return nil, unknown
	}
	return rec, nil
}

// Append adds the data from r to an upload, and returns the upload's new state, which is durable.
// If reading r fails, Append stores the bytes that it has received, and returns the error.
//
// offset must be the current size of the upload, or negative to skip that check. A mismatch, for
// example after a concurrent request has added data, fails with *OffsetError. Append can also fail
// with ErrUploadUnknown.
//
// The data is hashed with the algorithm that the client has declared, or with SHA-256 if declared
// is "". Finish still accepts a digest of another algorithm.
func (s *Store) Append(ctx context.Context, repository, id string, offset int64, declared digest.Algorithm, r io.Reader) (Upload, error) {
	if err := CheckRepository(repository); err != nil {
		return Upload{}, err
	}
	if declared == "" {
		declared = digest.SHA256
	}
	if !declared.Available() {
		return Upload{}, fmt.Errorf("%w: algorithm %q", ErrDigestInvalid, string(declared))
	}
	base, err := s.openUpload(ctx, repository, id, offset)
	if err != nil {
		return uploadOf(id, base), err
	}
	for {
		p := &pieceReader{r: r, left: maxPieceSize, deadline: time.Now().Add(pieceDuration)}
		next, err := store.ShareSync(ctx, s.records, func(ctx context.Context) (*format.Record, error) {
			return s.appendPiece(ctx, repository, id, base, declared, p)
		})
		if err != nil {
			return uploadOf(id, cmp.Or(next, base)), err
		}
		if !p.more {
			return uploadOf(id, cmp.Or(next, base)), nil
		}
		first, err := io.ReadAll(io.LimitReader(r, 1))
		if len(first) == 0 {
			return uploadOf(id, next), err
		}
		base, r = next, io.MultiReader(bytes.NewReader(first), r)
	}
}

// The body of a request is committed in pieces, so that a crash loses little of it. A piece ends
// after maxPieceSize bytes or after pieceDuration, but not before it has minPieceSize bytes. Small
// pieces would be costly, because each piece rewrites the upload's record and makes it longer.
const (
	maxPieceSize  = 64 << 20
	minPieceSize  = 1 << 20
	pieceDuration = 5 * time.Second
)

// pieceReader reads one piece of a request body, and returns io.EOF at the end of that piece.
type pieceReader struct {
	r        io.Reader
	left     int64
	deadline time.Time
	more     bool // the piece ended at its size or time limit, so the body may have more data
}

func (p *pieceReader) Read(b []byte) (int, error) {
	p.more = p.left == 0 || p.left <= maxPieceSize-minPieceSize && !time.Now().Before(p.deadline)
	if p.more {
		return 0, io.EOF
	}
	n, err := p.r.Read(b[:min(int64(len(b)), p.left)])
	p.left -= int64(n)
	return n, err
}

// appendPiece appends the data from r to the upload whose record is base. It returns the new
// record, or the unchanged base record if nothing was stored.
func (s *Store) appendPiece(ctx context.Context, repository, id string, base *format.Record, algorithm digest.Algorithm, r io.Reader) (*format.Record, error) {
	w := s.writer(ctx, db.UploadKey(id), base)
	stored := false
	defer func() {
		if !stored {
			w.Abandon()
		}
	}()
	scheduled := make(chan error, 1)
	ts := s.records.Now()
	review := db.Review{Kind: db.ReviewUpload, Repository: repository, Name: id}
	if base == nil && !s.ordersBatches() {
		nctx, cancel := s.db.Detach(ctx)
		defer cancel()
		go func() { scheduled <- s.db.ScheduleReviews(nctx, ts, review) }()
	} else {
		scheduled <- nil
	}
	sum, failed := s.hasher(algorithm, base)
	if failed == nil {
		w.Sum = sum
		_, failed = w.ReadFrom(&renewingReader{Reader: r, store: s, ctx: ctx, upload: &base})
		if failed != nil && ctx.Err() != nil {
			failed = context.Cause(ctx)
		}
	}
	if err := <-scheduled; err != nil {
		return base, errors.Join(err, failed)
	}
	wctx, cancel := s.db.Detach(ctx)
	defer cancel()
	content, inline, err := w.Start(wctx)
	if err != nil {
		return base, errors.Join(err, failed)
	}
	next := &format.Record{
		State: format.StateOpen, Mtime: s.records.Now(), Name: db.UploadKey(id), Content: content, Inline: inline,
		Attrs: map[string][]byte{db.AttrRepository: []byte(repository)},
	}
	next.Timestamp = uploadVersion(base, format.Timestamp(next.Size()+1)<<uploadShift)
	if state, ok := hashState(sum); ok {
		next.Attrs[db.AttrHash+string(algorithm)] = state
	}
	started := binary.AppendUvarint(nil, uint64(ts))
	if base != nil && base.Attrs[db.AttrStarted] != nil {
		started = base.Attrs[db.AttrStarted]
	}
	next.Attrs[db.AttrStarted] = started
	// Read the upload again, because another request may have appended to it while this piece was
	// arriving.
	if now, err := s.openUpload(wctx, repository, id, uploadOf(id, base).Size); err != nil {
		return now, err
	}
	var schedule store.Step
	if base == nil && s.ordersBatches() {
		schedule.Appends = []store.Entries{s.db.ReviewEntries(ts, review)}
	}
	if err = s.records.WriteSteps(wctx, schedule, store.Step{Records: []*format.Record{next}}); err != nil {
		return base, errors.Join(err, failed)
	}
	stored = true
	if err := w.Wait(); err != nil {
		return base, errors.Join(err, failed)
	}
	return next, failed
}

// openUpload returns the record of an upload that is about to receive more data, or nil if the
// upload has no data yet. It fails with *OffsetError if offset differs from the number of bytes
// stored. A negative offset skips that check.
func (s *Store) openUpload(ctx context.Context, repository, id string, offset int64) (*format.Record, error) {
	rec, err := s.readUpload(ctx, repository, id)
	if err != nil {
		return nil, err
	}
	if rec != nil && rec.State != format.StateOpen {
		return rec, fmt.Errorf("upload %s: %w", id, ErrUploadUnknown)
	}
	if size := uploadOf(id, rec).Size; offset >= 0 && offset != size {
		return rec, &OffsetError{Want: size, Got: offset}
	}
	return s.resume(ctx, rec)
}

// resume prepares an upload to be continued, and returns its current record. If the upload has been
// idle for so long that garbage collection might remove it at any moment, resume first marks it as
// active.
func (s *Store) resume(ctx context.Context, rec *format.Record) (*format.Record, error) {
	if !s.mayBeCollected(rec) {
		return rec, nil
	}
	renewed, err := s.renewUpload(ctx, rec)
	if errors.Is(err, ErrUploadUnknown) {
		err = fmt.Errorf("upload %s: %w", rec.Name, err)
	}
	return renewed, err
}

// writer returns a writer that appends to the content of the upload record base. If base is nil,
// the writer begins new content for the record with the given key.
func (s *Store) writer(ctx context.Context, key string, base *format.Record) *store.ContentWriter {
	if base == nil {
		return s.records.NewWriter(ctx, key)
	}
	return s.records.ResumeWriter(ctx, base)
}

// hasher returns a hash that has already consumed the data stored in the upload record base, by
// restoring the hash state saved in that record. It returns nil if there is no usable saved state.
// The caller must then read the data again to compute the hash.
func (s *Store) hasher(algorithm digest.Algorithm, base *format.Record) (hash.Hash, error) {
	h := algorithm.Hash()
	if base == nil || base.Size() == 0 {
		return h, nil
	}
	state := base.Attrs[db.AttrHash+string(algorithm)]
	u, ok := h.(encoding.BinaryUnmarshaler)
	if state == nil || !ok {
		return nil, nil
	}
	if err := u.UnmarshalBinary(state); err != nil {
		return nil, fmt.Errorf("upload %s: invalid hash state: %w", base.Name, err)
	}
	return h, nil
}

func hashState(h hash.Hash) ([]byte, bool) {
	m, ok := h.(encoding.BinaryMarshaler)
	if h == nil || !ok {
		return nil, false
	}
	state, err := m.MarshalBinary()
	return state, err == nil
}

// writeRest copies the remaining data of a blob from r to w, and returns the hash of the entire
// blob. The hash is nil if the upload already has data, but its record holds no usable hash state
// for that data. The caller must then use rehash.
func (s *Store) writeRest(
	ctx context.Context, w *store.ContentWriter, r io.Reader, algorithm digest.Algorithm, upload *format.Record,
) (sum hash.Hash, err error) {
	sum, err = s.hasher(algorithm, upload)
	if err != nil {
		return sum, err
	}
	if r == nil {
		return sum, nil
	}
	w.Sum = sum
	if _, err = w.ReadFrom(r); err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return sum, err
}

// rehash reads content back from the storage, and hashes it with the algorithm of the digest d.
func (s *Store) rehash(ctx context.Context, d digest.Digest, content format.Content, inline []byte) (hash.Hash, error) {
	h := d.Algorithm().Hash()
	r := s.records.Reader(ctx, &format.Record{State: format.StateOpen, Name: db.BlobKey(d), Content: content, Inline: inline}, 0, -1)
	_, err := r.WriteTo(h)
	return h, errors.Join(err, r.Close())
}

// Finish appends the data from r to an upload, unless r is nil, and completes the upload as the
// blob d. The call may be repeated with the same digest. After ErrDigestMismatch, the upload is
// unchanged. If a quota refuses the blob, the upload is canceled.
func (s *Store) Finish(ctx context.Context, repository, id string, offset int64, r io.Reader, d digest.Digest, actor string) (*Blob, error) {
	if err := CheckRepository(repository); err != nil {
		return nil, err
	}
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	return store.ShareSync(ctx, s.records, func(ctx context.Context) (*Blob, error) { return s.finish(ctx, repository, id, offset, r, d, actor) })
}

// finish implements Finish for valid arguments.
func (s *Store) finish(ctx context.Context, repository, id string, offset int64, r io.Reader, d digest.Digest, actor string) (*Blob, error) {
	rec, err := s.readUpload(ctx, repository, id)
	if err != nil {
		return nil, err
	}
	if u := uploadOf(id, rec); u.Digest != "" {
		if u.Digest == d {
			b, err := s.Blob(ctx, repository, d)
			if !errors.Is(err, ErrBlobUnknown) {
				return b, err
			}
		}
		return nil, fmt.Errorf("upload %s: %w", id, ErrUploadUnknown)
	} else if offset >= 0 && offset != u.Size {
		return nil, &OffsetError{Want: u.Size, Got: offset}
	}
	if rec, err = s.resume(ctx, rec); err != nil {
		return nil, err
	}
	key, base := db.BlobKey(d), rec
	if rec != nil && rec.Content.Empty() {
		// A small upload keeps its data in its record, so there are no chunks for the blob to take
		// over.
		base = &format.Record{Name: key, Inline: rec.Inline}
	}
	p := &blobPut{store: s, repository: repository, digest: d, actor: actor, writer: s.writer(ctx, key, base), upload: rec}
	if r != nil {
		r = &renewingReader{Reader: r, store: s, ctx: ctx, upload: &rec}
	}
	b, err := p.receive(ctx, r)
	if errors.Is(err, db.ErrDenied) && rec != nil {
		// Cancel the refused upload to free its space. A client that retries starts a new upload,
		// so refused uploads would otherwise pile up, and no quota would limit them.
		if err := s.CancelUpload(ctx, repository, id); err != nil {
			s.opt.Logger.Warn("cannot discard an upload that a quota refused; it stays until it expires", "upload", id, "error", err)
		}
	}
	if err != nil {
		return nil, err
	}
	if rec != nil && !p.endedUpload {
		s.records.Background(s.opt.Timeout, func(ctx context.Context) { s.endUpload(ctx, rec, b) })
	}
	return b, nil
}

// endUpload replaces the record of a completed upload with a tombstone. It is best effort: if it
// fails, garbage collection removes the upload.
func (s *Store) endUpload(ctx context.Context, rec *format.Record, b *Blob) {
	ctx = kv.UseReserve(ctx)
	// Discard the uploaded chunks that the blob does not use. There are such chunks if the blob
	// already existed before this upload.
	if lost := rec.Without(&b.record.Content); !lost.Empty() {
		if err := s.records.Discard(ctx, lost, rec.Name, db.BlobKey(b.Digest)); err != nil {
			return
		}
	}
	if err := s.records.Write(ctx, s.completedUpload(rec, b.Digest)); err != nil {
		s.opt.Logger.Debug("cannot remove a completed upload; garbage collection will remove it", "upload", rec.Name, "error", err)
	}
}

// completedUpload returns the tombstone of an upload that has become the blob d.
func (s *Store) completedUpload(rec *format.Record, d digest.Digest) *format.Record {
	return &format.Record{
		State: format.StateTombstone, Timestamp: uploadVersion(rec, uploadCompleted), Mtime: s.records.Now(), Name: rec.Name,
		Attrs: map[string][]byte{db.AttrRepository: rec.Attrs[db.AttrRepository], db.AttrDigest: []byte(d)},
	}
}

// CancelUpload ends an upload and discards its data.
func (s *Store) CancelUpload(ctx context.Context, repository, id string) error {
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	rec, err := s.openUpload(ctx, repository, id, -1)
	if err != nil {
		return err
	}
	if rec != nil && !rec.Content.Empty() {
		if err := s.records.Discard(ctx, rec.Content, rec.Name); err != nil {
			return err
		}
	}
	return s.records.Write(ctx, &format.Record{
		State: format.StateTombstone, Timestamp: uploadVersion(rec, uploadCancelled), Mtime: s.records.Now(), Name: db.UploadKey(id),
		Attrs: map[string][]byte{db.AttrRepository: []byte(repository)},
	})
}
