package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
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
	// Await is nil unless a cache downloads the blob while it is read. It waits until that download
	// has passed an offset or has failed, or until ctx ends. Without this wait, a reader may get an
	// offset that is far ahead of the download from upstream, which then sends those bytes twice.
	Await func(ctx context.Context, offset int64)

	store  *Store
	record *format.Record
	loan   store.Loan                                     // the buffers of record, if it is borrowed
	open   func(context.Context, RangeRequest) BlobReader // if not nil, supplies the content instead of a Store; see NewBlob
}

// NewBlob returns a blob that is not, or not yet, in a Store. The blob's readers come from the
// function open, which never gets a negative length.
func NewBlob(d digest.Digest, size int64, open func(context.Context, RangeRequest) BlobReader) *Blob {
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
	return b.Open(ctx, RangeRequest{Offset: offset, Length: length})
}

// Open returns a reader of a range. The caller must close it.
func (b *Blob) Open(ctx context.Context, r RangeRequest) BlobReader {
	if b.open == nil {
		return b.store.ReadRecord(ctx, b.Digest, b.record, r.Offset, r.Length)
	}
	if r.Length < 0 {
		r.Length = max(b.Size-r.Offset, 0)
	}
	return b.open(ctx, r)
}

// Release lets other requests reuse the memory of a blob that was requested or mounted. Neither the
// blob nor its readers may be used afterwards. Calling it is optional.
func (b *Blob) Release() {
	if b.loan != nil {
		b.record = nil // A late reader must not get another blob's bytes.
		b.loan.Release()
	}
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
	if s.denylist.withheld.Load().OfBlob(denylist.Place{Repository: repository}, d) != nil {
		return nil, fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, repository)
	}
	served, err := s.isServed(ctx, repository, d, link)
	if err != nil {
		return nil, err
	}
	intact := db.Visible(blob) || db.Revivable(blob) // a condemned blob stays while it has a link
	if !served || !intact {
		s.requestHealing(link, blob)
		return nil, fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, repository)
	}
	s.links.set(link.Name, true)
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
	u, err := s.db.ManifestUses(ctx, repository, d)
	if errors.Is(err, store.ErrListDamaged) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if u.Current != "" {
		return true, nil
	}
	backrefs, err := s.records.SalvageList(ctx, db.BlobBackrefList(d))
	upload, ok := backrefs.Get(repository)
	return ok && !upload.Dropped() && s.db.MayArrive(upload.Timestamp), err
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
		p := &blobPut{store: s, repository: repository, digest: d, actor: actor, writer: s.records.NewWriter(ctx, db.BlobKey(d))}
		return p.receive(ctx, r)
	})
}

// blobPut holds the state of a request that completes a blob.
type blobPut struct {
	store      *Store
	repository string
	digest     digest.Digest
	actor      string
	writer     *store.ContentWriter
	upload     *format.Record // the upload that has already stored data, or nil

	content format.Content
	inline  []byte
	// endedUpload means that the commit has ended the upload, and left none of its chunks unused.
	endedUpload bool
}

// receive stores the remaining data of the blob from r, verifies the digest, and commits the blob.
func (p *blobPut) receive(ctx context.Context, r io.Reader) (*Blob, error) {
	s := p.store
	kept := false
	defer func() {
		if !kept {
			p.writer.Abandon()
		}
	}()
	sum, err := s.writeRest(ctx, p.writer, r, p.digest.Algorithm(), p.upload)
	if err != nil {
		return nil, err
	}
	wctx, cancel := s.db.Detach(ctx)
	defer cancel()
	commit := p.announceAndCommit
	var announcing errgroup.Group
	// Without ordered batches, the announcement needs its own round trip, which the last chunk
	// hides. An upload that is cut off announces nothing, and so delays no purge.
	if !s.ordersBatches() {
		commit = p.commit
		ts := s.records.Now()
		announcing.Go(func() error { return p.announce(wctx, ts) })
	}
	p.content, p.inline, err = p.writer.Flush(wctx)
	if err := cmp.Or(announcing.Wait(), err); err != nil {
		return nil, err
	}
	if sum == nil { // the hash was not computed while the data arrived
		if sum, err = s.rehash(ctx, p.digest, p.content, p.inline); err != nil {
			return nil, err
		}
	}
	if got := digest.NewDigest(p.digest.Algorithm(), sum); got != p.digest {
		return nil, fmt.Errorf("%w: expected %s, got %s", ErrDigestMismatch, p.digest, got)
	}
	rec, err := commit(wctx)
	if err != nil {
		return nil, err
	}
	kept = rec.Content.Equal(&p.content)
	s.links.set(db.LinkKey(p.repository, p.digest), true)
	if s.bucket != nil {
		s.bucket.Used(p.digest, rec.Size(), true)
	}
	return s.blob(p.digest, rec), nil
}

func (p *blobPut) announce(ctx context.Context, ts format.Timestamp) error {
	return p.store.records.WriteSteps(ctx, p.announcement(ts))
}

// announcement returns the writes of DB.Announce. If the blob takes over the chunks of an upload,
// it also registers the blob as their owner.
func (p *blobPut) announcement(ts format.Timestamp) store.Step {
	step := store.Step{Appends: p.store.db.Announcement(ts, p.repository, p.digest, p.writer.ID())}
	if p.upload != nil && !p.upload.Content.Empty() {
		step.Owners = []format.Owners{{ID: p.writer.ID(), Timestamp: ts, Paths: []string{p.upload.Name, db.BlobKey(p.digest)}}}
	}
	return step
}

// claim reserves quota for the blob. The reservation stays if a write fails, because the write may
// have succeeded despite the error.
func (p *blobPut) claim(ctx context.Context) (*db.Claim, error) {
	size := int64(p.content.Size()) + int64(len(p.inline))
	return p.store.db.Claim(ctx, p.repository, db.QuotaItem{Kind: db.ItemBlob, Repository: p.repository, Digest: p.digest, Size: size})
}

// commit links the announced blob to the repository, and returns the blob's record. It writes that
// record unless the blob is already on the disk.
func (p *blobPut) commit(ctx context.Context) (*format.Record, error) {
	s := p.store
	if err := s.checkNotEnded(ctx, p.upload); err != nil {
		return nil, err
	}
	claim, err := p.claim(ctx)
	if err != nil {
		return nil, err
	}
	link, blob, err := s.db.ReadBlob(ctx, p.repository, p.digest)
	if err != nil {
		return nil, err
	}
	blob, err = s.db.StoreAndLink(ctx, p.repository, p.digest, blob, link, p.content, p.inline, claim, p.actor)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.digest, err)
	}
	return blob, nil
}

// announceAndCommit is like commit, for a blob that is not announced yet.
func (p *blobPut) announceAndCommit(ctx context.Context) (*format.Record, error) {
	s := p.store
	link, blob, err := s.db.ReadBlob(ctx, p.repository, p.digest)
	if err != nil {
		return nil, err
	}
	if link == nil && blob == nil && !s.mayBeCollected(p.upload) {
		return p.commitInOneBatch(ctx)
	}
	if err := p.announce(ctx, s.records.Now()); err != nil {
		return nil, err
	}
	return p.commit(ctx)
}

// commitInOneBatch announces, stores, and links a blob that has never existed, and ends its upload.
func (p *blobPut) commitInOneBatch(ctx context.Context) (*format.Record, error) {
	s := p.store
	claim, err := p.claim(ctx)
	if err != nil {
		return nil, err
	}
	ts := s.records.Now()
	blob := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.BlobKey(p.digest), Content: p.content, Inline: p.inline}
	link := db.NewLink(p.repository, p.digest, ts, p.actor)
	steps := []store.Step{p.announcement(ts), {Records: []*format.Record{blob, link}}, claim.LinkConfirmation(link)}
	if p.upload != nil {
		steps = append(steps, store.Step{Records: []*format.Record{s.completedUpload(p.upload, p.digest)}})
	}
	if err := s.records.WriteSteps(ctx, steps...); err != nil {
		return nil, fmt.Errorf("%s: %w", p.digest, err)
	}
	blob, err = p.keep(ctx, blob)
	p.endedUpload = err == nil && blob.Content.Equal(&p.content)
	return blob, err
}

// keep is the read that follows the announcement in commitInOneBatch. The written record may have
// lost to that of a concurrent push, which a purge has marked or removed before the announcement.
func (p *blobPut) keep(ctx context.Context, written *format.Record) (*format.Record, error) {
	s := p.store
	blob, err := s.records.Read(ctx, written.Name)
	if err != nil {
		return nil, err
	}
	blob, err = s.db.KeepBlob(ctx, blob)
	if err != nil {
		return blob, err
	}
	if db.Visible(blob) {
		return blob, nil
	}
	link, err := s.records.Read(ctx, db.LinkKey(p.repository, p.digest))
	switch {
	case err != nil:
		return nil, err
	case !link.Exists(): // the push counts as having preceded the purge of its link
		return written, nil
	case link.Timestamp == written.Timestamp && !blob.Exists():
		// The link has prevented all later purges, so none can have destroyed this push's content.
		return s.db.StoreBlob(ctx, p.digest, blob, p.content, p.inline)
	}
	return nil, fmt.Errorf("%s: %w; push it again", p.digest, db.ErrConflict)
}

// DeleteBlob removes a blob from a repository. It fails with *InUseError if a manifest refers to
// the blob, or if such a manifest is being pushed. Garbage collection removes the content once no
// repository has the blob.
func (s *Store) DeleteBlob(ctx context.Context, repository string, d digest.Digest) error {
	if err := CheckDigest(d); err != nil {
		return err
	}
	if err := s.Gate(permit.Actor{Way: permit.Client}).CheckWritable(ctx, repository); err != nil {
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
	if err := s.records.CheckComplete(ctx); err != nil {
		return err
	}
	unused := func() error {
		u, err := s.db.ManifestUses(ctx, repository, d)
		if user := cmp.Or(u.Current, u.Pending); err == nil && user != "" {
			err = &InUseError{Digest: d, User: user, Pending: u.Current == ""}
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
	now, err := s.records.Read(ctx, rec.Name)
	if err != nil {
		return err
	}
	if db.Visible(now) {
		return db.ErrConflict
	}
	return s.db.RemoveFromLedgers(ctx, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d}, rec.Timestamp)
}

// Holder returns the name of a repository from which the blob can be pulled, or "" if it finds
// none.
func (s *Store) Holder(ctx context.Context, d digest.Digest) (repository string, err error) {
	repository, err = s.mountable(ctx, "", d)
	if err != nil {
		return "", err
	}
	if repository == "" {
		return "", nil
	}
	_, err = s.Blob(ctx, repository, d)
	if errors.Is(err, ErrBlobUnknown) {
		return "", nil
	}
	return repository, err
}
