package images

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file adopts content that another storage layout, such as Distribution's file layout, has
// stored in the same groups. To adopt content is to write this package's records for it, without
// copying its chunks. The record of the old layout must exist until the adoption has returned.
// Every function is idempotent, so calling it again completes an interrupted adoption.

// ErrChanged means that a record was changed or removed while it was adopted.
var ErrChanged = errors.New("changed during the conversion")

// AdoptBlob adds a blob to a repository. The blob takes over the content of a record from the old
// layout.
func (s *Store) AdoptBlob(ctx context.Context, repository string, d digest.Digest, old *format.Record) error {
	if err := errors.Join(CheckRepository(repository), CheckDigest(d)); err != nil {
		return err
	}
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	linked, blob, err := s.db.ReadBlob(ctx, repository, d)
	if err != nil {
		return err
	}
	if db.Visible(linked) && db.Visible(blob) {
		return nil
	}
	if err := s.db.Announce(ctx, repository, d); err != nil {
		return err
	}
	if blob == nil || !blob.Content.Equal(&old.Content) {
		if err := s.takeOver(ctx, old, db.BlobKey(d)); err != nil {
			return err
		}
	}
	if linked, blob, err = s.db.ReadBlob(ctx, repository, d); err != nil {
		return err
	}
	return db.Concurrently(
		func() error {
			if db.Unreadable(blob) && blob.Content.Equal(&old.Content) {
				return nil
			}
			if db.Visible(blob) && blob.Evicted != nil && old.State != format.StateLive {
				return nil // Keep the evicted blob, because the old layout's copy is damaged.
			}
			blob, err := s.db.StoreBlob(ctx, d, blob, old.Content, old.Inline)
			// If the old record was quarantined because its content is damaged, and the new blob
			// uses that content, quarantine the blob too.
			if err == nil && old.State != format.StateLive && blob.Content.Equal(&old.Content) {
				_, err = s.db.SetState(ctx, blob, old.State, 1)
			}
			return err
		},
		func() error {
			_, err := s.db.Link(ctx, repository, d, linked, nil, "")
			return err
		},
	)
}

// takeOver lets a new record share the chunks of the record old. It first registers name, the key
// of the new record, as a future owner of the chunks, so that garbage collection keeps them. It
// then reads the old record again, and fails with ErrChanged if that record no longer refers to the
// chunks.
func (s *Store) takeOver(ctx context.Context, old *format.Record, name string) error {
	if old.Content.Empty() {
		return nil
	}
	if err := s.records.Adopt(ctx, old.Content.ID, s.records.Now(), old.Name, name); err != nil {
		return err
	}
	now, err := s.records.Read(ctx, old.Name)
	if err == nil && (!now.Exists() || !now.Content.Equal(&old.Content)) {
		err = fmt.Errorf("%s: %w", old.Name, ErrChanged)
	}
	return err
}

// HasContent reports whether the blob with digest d is stored in exactly the chunks that c
// describes. If d is empty, it checks the upload with the given ID instead of a blob.
func (s *Store) HasContent(ctx context.Context, d digest.Digest, upload string, c format.Content) (bool, error) {
	key := db.BlobKey(d)
	if d == "" {
		key = db.UploadKey(upload)
	}
	rec, err := s.records.Read(ctx, key)
	return rec != nil && rec.Content.Equal(&c), err
}

// AdoptManifest adds a manifest to a repository. The manifest takes over the content of old, a
// record from the old storage layout. The blobs and children that the manifest refers to may be
// missing.
//
// originalPush is when the manifest was pushed to the old layout. If the manifest has been deleted
// from this registry since then, it stays deleted.
func (s *Store) AdoptManifest(ctx context.Context, repository string, d digest.Digest, old *format.Record, originalPush format.Timestamp) error {
	if err := errors.Join(CheckRepository(repository), CheckDigest(d)); err != nil {
		return err
	}
	key := db.ManifestKey(repository, d)
	rec, err := s.records.Read(ctx, key)
	if err != nil {
		return err
	}
	if rec != nil && !db.Visible(rec) && rec.Timestamp > originalPush {
		return nil
	}
	content, err := s.db.Content(ctx, old)
	if err != nil {
		return err
	}
	if got := d.Algorithm().FromBytes(content); got != d {
		return fmt.Errorf("%w: its content is %s", ErrDigestMismatch, got)
	}
	doc, err := s.db.ParseManifest(content, "")
	if err != nil {
		return err
	}
	for i := range doc.References {
		doc.References[i].Optional = true
	}
	if rec == nil || !rec.Content.Equal(&old.Content) {
		if err := s.takeOver(ctx, old, key); err != nil {
			return err
		}
	}
	p := &put{
		PutManifest: PutManifest{Content: content, Digest: d, Way: permit.Conversion}, store: s, repository: repository, doc: doc, key: key,
		content: old.Content, inline: old.Inline, adoptedAt: originalPush.Time(),
	}
	_, err = p.run(ctx)
	return err
}

// AdoptTag sets a tag and its history. states[0] is the tag's current state, and its earlier states
// follow, newest first. Retention rules measure the tag's age from the time of this call, but rank
// it by states[0].Set; see db.TagChange.Converted.
//
// AdoptTag does nothing if the tag has already been changed more recently than states[0]. It fails
// with ErrManifestUnknown if the tag's manifest is missing.
func (s *Store) AdoptTag(ctx context.Context, repository, tag string, states []db.TagChange) error {
	if err := errors.Join(CheckRepository(repository), CheckTag(tag)); err != nil {
		return err
	}
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	unlock, err := s.db.Lock(ctx, db.TagKey(repository, tag))
	if err != nil {
		return err
	}
	defer unlock()
	d := states[0].Digest
	return s.db.Retry(ctx, "set tag "+repository+":"+tag, func(ts format.Timestamp) error {
		t, err := s.db.ReadTag(ctx, repository, tag)
		if err != nil {
			return err
		}
		if !t.Set.Before(states[0].Set) {
			return nil
		}
		if err := s.db.ScheduleReviews(ctx, ts, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: d}); err != nil {
			return err
		}
		if err := s.records.Append(ctx, db.BackrefList(repository, d), format.Add(db.TagBackref(tag), ts)); err != nil {
			return err
		}
		rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
		if err != nil {
			return err
		}
		if rec == nil || rec.State != format.StateLive {
			return fmt.Errorf("%s: %w in %s", d, ErrManifestUnknown, repository)
		}
		if t.Record != nil && t.Record.Timestamp >= ts {
			return db.ErrConflict
		}
		if err := s.records.Append(ctx, db.TagsList(repository), format.Add(tag, ts)); err != nil {
			return err
		}
		if rec, err = t.RecordWithHistory(repository, states, ts); err != nil {
			return err
		}
		return s.records.Write(ctx, rec)
	})
}

// AdoptUpload converts the record of an unfinished upload in an older storage layout into an upload
// that the client can resume.
func (s *Store) AdoptUpload(ctx context.Context, repository, id string, old *format.Record, started time.Time) error {
	if err := CheckRepository(repository); err != nil {
		return err
	}
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	existing, err := s.records.Read(ctx, db.UploadKey(id))
	if err != nil {
		return err
	}
	if existing != nil {
		return nil
	}
	ts := s.records.Now()
	if err := s.db.ScheduleReviews(ctx, ts, db.Review{Kind: db.ReviewUpload, Repository: repository, Name: id}); err != nil {
		return err
	}
	if err := s.takeOver(ctx, old, db.UploadKey(id)); err != nil {
		return err
	}
	rec := &format.Record{
		State: format.StateOpen, Mtime: ts, Name: db.UploadKey(id), Content: old.Content, Inline: old.Inline,
		Attrs: map[string][]byte{db.AttrRepository: []byte(repository), db.AttrStarted: binary.AppendUvarint(nil, uint64(started.UnixNano()))},
	}
	rec.Timestamp = uploadVersion(nil, format.Timestamp(rec.Size()+1)<<uploadShift)
	return s.records.Write(ctx, rec)
}
