package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Mount adds a blob of another repository to a repository without copying it. source is the
// repository to mount from. If source is empty, any repository may be used, so the caller must be
// allowed to pull from all repositories. Mount fails with ErrBlobUnknown if the blob must be
// uploaded.
func (s *Store) Mount(ctx context.Context, repository, source string, d digest.Digest, actor string) (*Blob, error) {
	return s.mount(ctx, repository, source, d, actor, func(ctx context.Context) (string, error) {
		// The cache may wrongly say that source still has the blob. That is safe, because mount
		// checks this again in the storage.
		if s.links.get(db.LinkKey(source, d)) {
			return source, nil
		}
		return s.mountable(ctx, source, d)
	})
}

// MountAny is like Mount, but searches for a source repository that has the blob. It considers only
// repositories for which mayBeSource returns true, or all repositories if mayBeSource is nil.
func (s *Store) MountAny(ctx context.Context, repository string, mayBeSource func(repository string) bool, d digest.Digest, actor string) (*Blob, error) {
	return s.mount(ctx, repository, "", d, actor, func(ctx context.Context) (string, error) { return s.MountSource(ctx, mayBeSource, d) })
}

// BlobPresence says what a copy must do to get a blob into a repository.
type BlobPresence int

const (
	// BlobIsKnown means that the blob may be mountable, or may have been purged.
	BlobIsKnown BlobPresence = iota
	// BlobIsNew means that the blob must be uploaded, and that CheckNotPurged would accept it.
	BlobIsNew
	// BlobIsThere means that the repository has the blob.
	BlobIsThere
)

// FindBlob needs one round trip to tell a copy whether it can skip a blob, or else the calls of
// CheckNotPurged and MountAny.
func (s *Store) FindBlob(ctx context.Context, repository string, d digest.Digest) (BlobPresence, error) {
	if err := CheckDigest(d); err != nil {
		return BlobIsKnown, err
	}
	records, err := s.records.ReadAll(ctx, db.LinkKey(repository, d), db.BlobKey(d), db.ManifestKey(repository, d))
	if err != nil {
		return BlobIsKnown, err
	}
	link, blob, manifest := records[0], records[1], records[2]
	if link == nil && blob == nil && manifest == nil {
		return BlobIsNew, nil
	}
	_, err = s.found(ctx, repository, d, link, blob)
	if errors.Is(err, ErrBlobUnknown) {
		return BlobIsKnown, nil
	}
	return BlobIsThere, err
}

// MountSource returns the repository from which MountAny would try to mount a blob, or "".
func (s *Store) MountSource(ctx context.Context, mayBeSource func(repository string) bool, d digest.Digest) (string, error) {
	if mayBeSource == nil {
		return s.mountable(ctx, "", d)
	}
	links, err := s.records.SalvageList(ctx, db.BlobBackrefList(d))
	if err != nil {
		return "", err
	}
	for e := range links.All() {
		if !mayBeSource(e.Name) {
			continue
		}
		source, err := s.mountable(ctx, e.Name, d)
		if err != nil {
			return source, err
		}
		if source != "" {
			return source, nil
		}
	}
	return "", nil
}

func (s *Store) mount(
	ctx context.Context, repository, from string, d digest.Digest, actor string, find func(context.Context) (source string, err error),
) (*Blob, error) {
	if err := CheckRepository(repository); err != nil {
		return nil, err
	}
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	source, err := find(ctx)
	if err != nil {
		return nil, err
	}
	// If no repository has the blob, fail before Announce adds a back-reference and schedules a
	// review. Clients try a mount before they upload a layer, so every new layer would otherwise
	// cause a useless review.
	if source == "" {
		return nil, fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, from)
	}
	return store.ShareSync(ctx, s.records, func(ctx context.Context) (*Blob, error) { return s.mountFrom(ctx, repository, source, d, actor) })
}

// mountFrom mounts a blob from a repository that was seen to have it.
func (s *Store) mountFrom(ctx context.Context, repository, source string, d digest.Digest, actor string) (*Blob, error) {
	mounted, done, err := s.mountInOneBatch(ctx, repository, source, d, actor)
	if err != nil {
		return mounted, err
	}
	if done {
		return mounted, nil
	}
	if err := s.db.Announce(ctx, repository, d); err != nil {
		return nil, err
	}
	records, err := s.records.ReadAll(ctx, db.LinkKey(source, d), db.BlobKey(d), db.LinkKey(repository, d))
	if err != nil {
		return nil, err
	}
	b, err := s.keepMounted(ctx, source, d, records[0], records[1])
	if err != nil {
		return nil, err
	}
	claim, err := s.db.Claim(ctx, repository, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d, Size: b.Size})
	if err != nil {
		return nil, err
	}
	_, err = s.db.Link(ctx, repository, d, records[2], claim, actor)
	return b, err
}

// mountInOneBatch is a fast path for stores with ordered batches, which needs one batch instead of
// two. It reads the blob's record, writes the link together with the back-reference, and then reads
// the record again to check that the blob still exists. If done is false and there is no error, the
// fast path does not apply: nothing was written, and the caller must take the steps one by one.
//
// If a purge removes the blob between the two reads, the mount fails and leaves a link without a
// blob, as an interrupted push can. Readers treat such a blob as missing, and garbage collection
// removes the link. The mount must not remove the link itself, because a concurrent push of the
// same blob may rely on it.
func (s *Store) mountInOneBatch(ctx context.Context, repository, source string, d digest.Digest, actor string) (b *Blob, done bool, err error) {
	hasQuota := len(s.db.Rules().Scopes(repository)) > 0 // a quota must be claimed before the link exists
	if hasQuota || !s.ordersBatches() {
		return nil, false, nil
	}
	records, loan, err := s.records.Borrow(ctx, db.LinkKey(source, d), db.BlobKey(d), db.LinkKey(repository, d))
	if err != nil {
		return nil, false, err
	}
	defer loan.Release()
	sourceLink, blob, oldLink := records[0], records[1], records[2]
	isLinked := db.Visible(oldLink) || db.Revivable(oldLink)
	if isLinked || !db.Visible(sourceLink) || !db.Visible(blob) {
		return nil, false, nil
	}
	if err := s.db.AnnounceAndLink(ctx, repository, d, actor); err != nil {
		return nil, false, err
	}
	reread, blobLoan, err := s.records.Borrow(ctx, db.BlobKey(d))
	if err != nil {
		return nil, false, err
	}
	// There is no need to read the source repository's link again. If the blob has been deleted
	// from that repository since the first read, the mount counts as having happened first.
	b, err = s.keepMounted(ctx, source, d, sourceLink, reread[0])
	if err != nil {
		return nil, false, err
	}
	b.loan = blobLoan
	// Cache the fact that the repository has the blob, so that the following push of the manifest
	// can skip reading the blob in its precheck.
	s.links.set(db.LinkKey(repository, d), true)
	return b, true, nil
}

// keepMounted returns the blob to mount from source, and revives the blob if it is marked for
// deletion. The argument blob is the blob's record. The caller must read it only after adding the
// back-reference.
func (s *Store) keepMounted(ctx context.Context, source string, d digest.Digest, sourceLink, blob *format.Record) (*Blob, error) {
	b, err := s.found(ctx, source, d, sourceLink, blob)
	if err == nil {
		b.record, err = s.db.KeepBlob(ctx, b.record)
	}
	if err == nil && !db.Visible(b.record) {
		err = fmt.Errorf("%s: %w %s", d, ErrBlobUnknown, source)
	}
	if err != nil {
		s.links.set(db.LinkKey(source, d), false)
		return nil, err
	}
	return b, nil
}

// mountable returns the repository to mount a blob from, or "" if there is none. If source is not
// empty, only that repository is considered.
func (s *Store) mountable(ctx context.Context, source string, d digest.Digest) (string, error) {
	if source == "" {
		u, err := s.db.Uses(store.IgnoreGaps(ctx), db.Object{Digest: d}, nil)
		return u.Current, err
	}
	rec, err := s.records.Read(ctx, db.LinkKey(source, d))
	if !db.Visible(rec) && !db.Revivable(rec) {
		source = ""
	}
	return source, err
}
