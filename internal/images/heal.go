package images

import (
	"context"
	"fmt"
	"io"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// CanHeal reports whether Heal accepts a blob's record, which may be nil. Deleted blobs must stay
// deleted, and an evicted blob has no second copy.
func CanHeal(rec *format.Record) bool {
	if rec == nil {
		return true
	}
	isWanted := rec.State == format.StateLive || rec.State == format.StateQuarantined
	return isWanted && rec.Evicted == nil
}

// requestHealing reports a quarantined blob that a client has asked for, in case that its finding
// was forgotten, or that an earlier release has quarantined it.
func (s *Store) requestHealing(link, blob *format.Record) {
	if db.Visible(link) && db.Unreadable(blob) && s.bucket != nil && CanHeal(blob) {
		s.records.Suspect(store.DamagedRecord, blob.Name)
	}
}

// Heal replaces the damaged content of a blob with a copy, and makes the blob readable. damaged is
// the blob's record, or nil if that is lost. Heal fails with ErrDigestMismatch if the copy is
// damaged too, with ErrBlobUnknown if no repository has the blob, and with kv.ErrStale if the
// record has changed.
func (s *Store) Heal(ctx context.Context, d digest.Digest, damaged *format.Record, intact io.Reader) error {
	if !CanHeal(damaged) {
		return fmt.Errorf("%s: %w", d, ErrBlobUnknown)
	}
	now := s.records.Now()
	healed := format.Record{State: format.StateLive, Timestamp: now, Mtime: now, Name: db.BlobKey(d)}
	verifier := d.Verifier()
	err := s.replaceContent(ctx, healed, io.TeeReader(intact, verifier), func(next *format.Record) error {
		if !verifier.Verified() {
			return ErrDigestMismatch
		}
		// An unreadable record may have been a tombstone, so the links decide.
		uses, err := s.db.Uses(store.IgnoreGaps(ctx), db.Object{Digest: d}, nil)
		if err != nil {
			return err
		}
		if uses.Current == "" {
			return fmt.Errorf("%s: %w", d, ErrBlobUnknown)
		}
		if damaged.Unknown() {
			return s.overwriteUnreadable(ctx, next)
		}
		if err := s.db.DiscardContent(ctx, damaged); err != nil {
			return err
		}
		return s.records.Replace(ctx, next, damaged)
	})
	if err == nil && damaged != nil && !damaged.Content.Empty() {
		// Scrub would report the damaged chunks while they are in the trash, which removes them if
		// this fails.
		_, _ = s.records.Destroy(ctx, damaged.Content, damaged.Name)
	}
	return err
}

// overwriteUnreadable stores next if its record is still unreadable. Such a record has no version
// for a compare-and-swap, and a cluster's members would stop when they tried to compare it.
func (s *Store) overwriteUnreadable(ctx context.Context, next *format.Record) error {
	current, err := s.records.Read(ctx, next.Name)
	if err != nil {
		return err
	}
	if !current.Unknown() {
		return kv.ErrStale
	}
	return s.records.Write(ctx, next)
}
