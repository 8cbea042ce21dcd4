package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Blob describes a blob as it was when it was looked up. If the blob is removed afterwards, its
// content stays readable while it is in the trash (store.Options.TrashGrace).
type Blob struct {
	Digest digest.Digest
	Size   int64 // bytes
	// Pushed is when the blob was pushed or mounted to the repository. If that happened several
	// times, the time is approximate.
	Pushed time.Time

	store  *Store
	record *format.Record
	open   func(ctx context.Context, offset, length int64) BlobReader // if not nil, supplies the content instead of a Store; see NewBlob
}

// NewBlob returns a blob that is not, or not yet, in a Store. The blob's Reader method calls the
// function open.
func NewBlob(d digest.Digest, size int64, open func(ctx context.Context, offset, length int64) BlobReader) *Blob {
	return &Blob{Digest: d, Size: size, open: open}
}

// BlobReader streams a blob. It returns an error if content is lost, never a premature EOF.
type BlobReader interface {
	io.ReadCloser
	io.WriterTo
}

// Reader returns a reader of length bytes from offset; a negative length reads to the end. The
// caller must close it.
func (b *Blob) Reader(ctx context.Context, offset, length int64) BlobReader {
	if b.open != nil {
		return b.open(ctx, offset, length)
	}
	return b.store.ReadRecord(ctx, b.Digest, b.record, offset, length)
}

// Evicted reports whether the content is only in the bucket.
func (b *Blob) Evicted() bool { return b.record != nil && b.record.Evicted != nil }

func (s *Store) blob(d digest.Digest, rec *format.Record) *Blob {
	return &Blob{Digest: d, Size: rec.Size(), store: s, record: rec}
}

// Blob looks up a blob in a repository. It fails with ErrBlobUnknown if the repository does not
// have the blob, or if the blob's content is lost.
func (s *Store) Blob(ctx context.Context, repository string, d digest.Digest) (*Blob, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	link, blob, err := s.db.ReadBlob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	return s.found(ctx, repository, d, link, blob)
}

// found implements the method Blob for a caller that has already read the two records: the link and
// the blob's own record.
func (s *Store) found(ctx context.Context, repository string, d digest.Digest, link, blob *format.Record) (*Blob, error) {
	served, err := s.isServed(ctx, repository, d, link)
	if err != nil {
		return nil, err
	}
	intact := db.Visible(blob) || db.Revivable(blob) // a condemned blob stays while it has a link
	if !served || !intact {
		s.requestHealing(ctx, link, blob)
		return nil, fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, repository)
	}
	s.links.set(db.LinkKey(repository, d), true)
	b := s.blob(d, blob)
	b.Pushed = link.Mtime.Time()
	return b, nil
}

// isServed reports whether a link allows its blob to be served.
//
// The special case is a condemned link, which stays for at least one grace period. For the first
// half of that period, the blob is still served. After that, it is served only if a manifest refers
// to it, or if it was uploaded recently. Even then, the link stays marked, because only a push that
// has added its back-reference may clear the mark.
func (s *Store) isServed(ctx context.Context, repository string, d digest.Digest, link *format.Record) (bool, error) {
	if !db.Revivable(link) || link.Mtime.Time().Add(s.opt.Grace/2).After(s.opt.Now()) {
		return db.Visible(link) || db.Revivable(link), nil
	}
	if u, err := s.db.ManifestUses(ctx, repository, d); err != nil || u.Current != "" {
		return err == nil, err
	}
	backrefs, err := s.records.List(ctx, db.BlobBackrefList(d))
	upload, ok := backrefs.Get(repository)
	return ok && !upload.Dropped() && s.db.MayArrive(upload.Timestamp), err
}

// commitBlob performs the final writes of a blob push, after DB.Announce has added the
// back-reference. It links the blob to the repository, and writes the blob's record unless the blob
// is already on the disk. The result "kept" is true if the blob now uses the content that the
// caller passed, and false if it uses an existing copy.
func (s *Store) commitBlob(
	ctx context.Context, repository string, d digest.Digest, content format.Content, inline []byte, actor string,
) (b *Blob, kept bool, err error) {
	claim, err := s.db.Claim(ctx, repository, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d, Size: int64(content.Size()) + int64(len(inline))})
	if err != nil {
		return nil, false, err
	}
	oldLink, oldBlob, err := s.db.ReadBlob(ctx, repository, d)
	if err != nil {
		return nil, false, err
	}
	now, linked, err := s.db.StoreAndLink(ctx, repository, d, oldBlob, oldLink, content, inline, actor)
	if err != nil {
		// Keep the reserved quota, because the write may have succeeded despite the error.
		return nil, false, fmt.Errorf("%s: %w", d, err)
	}
	s.links.set(db.LinkKey(repository, d), true)
	if s.bucket != nil {
		s.bucket.Used(d, now.Size(), true)
	}
	err = claim.Confirm(ctx, func(*db.QuotaItem) format.Timestamp { return linked.Timestamp })
	return s.blob(d, now), now.Content.Equal(&content), err
}

// PutBlob stores a blob whose digest is known in advance.
func (s *Store) PutBlob(ctx context.Context, repository string, r io.Reader, d digest.Digest, actor string) (*Blob, error) {
	if err := CheckRepository(repository); err != nil {
		return nil, err
	}
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	return store.ShareSync(ctx, s.records, func(ctx context.Context) (*Blob, error) {
		return s.receive(ctx, repository, d, actor, r, s.records.NewWriter(ctx, db.BlobKey(d)), nil)
	})
}

// receive stores the remaining data of a blob from r, verifies the digest, and commits the blob. If
// the call completes an upload that has already stored data, upload is the record of that upload.
// Otherwise, upload is nil.
func (s *Store) receive(
	ctx context.Context, repository string, d digest.Digest, actor string, r io.Reader, w *store.ContentWriter, upload *format.Record,
) (_ *Blob, err error) {
	kept := false
	defer func() {
		if !kept {
			w.Abandon()
		}
	}()
	from := ""
	if upload != nil && !upload.Content.Empty() {
		from = upload.Name
	}
	wctx, cancel := s.db.Detach(ctx)
	defer cancel()
	announced := make(chan error, 1)
	ts := s.records.Now()
	go func() { announced <- s.db.Announce(wctx, ts, repository, d, w.ID(), from) }()
	sum, failed := s.writeRest(ctx, w, r, d.Algorithm(), upload)
	if err := <-announced; err != nil {
		return nil, err
	}
	if failed != nil {
		return nil, failed
	}
	wctx, cancel = s.db.Detach(ctx)
	defer cancel()
	content, inline, err := w.Flush(wctx)
	if err != nil {
		return nil, err
	}
	if sum == nil { // the hash was not computed while the data arrived
		if sum, err = s.rehash(ctx, d, content, inline); err != nil {
			return nil, err
		}
	}
	if got := digest.NewDigest(d.Algorithm(), sum); got != d {
		return nil, fmt.Errorf("%w: expected %s, got %s", ErrDigestMismatch, d, got)
	}
	if err := s.checkNotEnded(wctx, upload); err != nil {
		return nil, err
	}
	b, kept, err := s.commitBlob(wctx, repository, d, content, inline, actor)
	return b, err
}

// DeleteBlob removes a blob from a repository. It fails with *InUseError if a manifest refers to
// the blob, or if such a manifest is being pushed. Garbage collection removes the content once no
// repository has the blob.
func (s *Store) DeleteBlob(ctx context.Context, repository string, d digest.Digest) error {
	if err := CheckDigest(d); err != nil {
		return err
	}
	if err := s.CheckWriter(ctx, repository, ""); err != nil {
		return err
	}
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	return s.db.Retry(ctx, "delete "+string(d), func(format.Timestamp) error {
		return s.records.ShareSync(ctx, func(ctx context.Context) error { return s.deleteBlob(ctx, repository, d) })
	})
}

// deleteBlob is one attempt of DeleteBlob. It fails with db.ErrConflict if a concurrent push has
// added the blob to the repository again.
func (s *Store) deleteBlob(ctx context.Context, repository string, d digest.Digest) error {
	rec, err := s.records.Read(ctx, db.LinkKey(repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) && !db.Revivable(rec) {
		return fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, repository)
	}
	unused := func() error {
		u, err := s.db.ManifestUses(ctx, repository, d)
		if user := cmp.Or(u.Current, u.Pending); err == nil && user != "" {
			err = &InUseError{Digest: d, User: user}
		}
		return err
	}
	if err := unused(); err != nil {
		return err
	}
	if err := s.db.ScheduleReviews(ctx, s.records.Now(), db.Review{Kind: db.ReviewLink, Repository: repository, Digest: d}); err != nil {
		return err
	}
	if db.Visible(rec) {
		if rec, err = s.db.SetState(ctx, rec, format.StateCondemned, db.StepCondemned); err != nil {
			return err
		}
	}
	if err := unused(); err != nil {
		// A concurrent push has just added a back-reference to the blob, so the deletion fails. The
		// link stays marked for deletion. That is harmless, because the blob is still served while
		// a manifest refers to it.
		return err
	}
	if rec, err = s.db.SetState(ctx, rec, format.StateTombstone, db.StepRemoved); err != nil {
		return err
	}
	if now, err := s.records.Read(ctx, rec.Name); err != nil || db.Visible(now) {
		return cmp.Or(err, db.ErrConflict)
	}
	return s.db.RemoveFromLedgers(ctx, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d}, rec.Timestamp)
}

// Holder returns the name of a repository from which the blob can be pulled, or "" if it finds
// none.
func (s *Store) Holder(ctx context.Context, d digest.Digest) (repository string, err error) {
	if repository, err = s.mountable(ctx, "", d); err != nil || repository == "" {
		return "", err
	}
	_, err = s.Blob(ctx, repository, d)
	if errors.Is(err, ErrBlobUnknown) {
		return "", nil
	}
	return repository, err
}
