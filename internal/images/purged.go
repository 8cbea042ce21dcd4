package images

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ByPurge is the user name under which an operator's purge is recorded. The name distinguishes a
// purge from the other operations that erase records without a grace period: evictions from the
// mirror cache, and immediate garbage collection.
const ByPurge = "(purge)"

// ErrPurged means that an operator has purged a manifest or blob from a repository.
var ErrPurged = errors.New("was purged")

// CheckNotPurged fails with ErrPurged if a manifest or blob was purged from a repository, and has
// not been pushed to it since.
func (s *Store) CheckNotPurged(ctx context.Context, repository string, d digest.Digest) error {
	records, err := s.records.ReadAll(ctx, db.ManifestKey(repository, d), db.LinkKey(repository, d))
	if err != nil {
		return err
	}
	for _, rec := range records {
		if _, purged := purgeMarkerOf(rec); purged {
			return fmt.Errorf("%s %w from %s", d, ErrPurged, repository)
		}
	}
	return nil
}

// PurgeMarker records that an operator has purged a manifest or blob from a repository. Backups
// store the marker as JSON.
type PurgeMarker struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Blob       bool          `json:"blob,omitempty"`
	Erased     time.Time     `json:"erased"`
}

// purgeMarkerOf returns the PurgeMarker for a tombstone that an operator's purge has left in place
// of a manifest or a blob's link. The result ok is false for any other record, and for nil.
func purgeMarkerOf(rec *format.Record) (m PurgeMarker, ok bool) {
	if rec == nil || rec.State != format.StateTombstone || string(rec.Attrs[db.AttrPurged]) != ByPurge {
		return m, false
	}
	_, name, _ := strings.Cut(rec.Name, ":")
	repository, d, _ := strings.Cut(name, "@")
	m = PurgeMarker{Repository: repository, Digest: digest.Digest(d), Erased: rec.Mtime.Time()}
	m.Blob = rec.Name != m.Key()
	return m, rec.Name == m.Key()
}

// Key returns the key of the tombstone that the purge has left. It is the key of the manifest or,
// for a blob, of the record that linked the blob to the repository.
func (m *PurgeMarker) Key() string {
	if m.Blob {
		return db.LinkKey(m.Repository, m.Digest)
	}
	return db.ManifestKey(m.Repository, m.Digest)
}

// IsPurge reports whether a record is the tombstone of an operator's purge.
func IsPurge(rec *format.Record) bool {
	_, ok := purgeMarkerOf(rec)
	return ok
}

// ListPurge adds the key of a tombstone to the list of purged content (db.PurgedList) if the
// tombstone results from an operator's purge. It must be called before the tombstone is written.
func (s *Store) ListPurge(ctx context.Context, tombstone *format.Record) error {
	if !IsPurge(tombstone) {
		return nil
	}
	return s.records.Append(ctx, db.PurgedList, format.Add(tombstone.Name, s.records.Now()))
}

// FinishForPurge is like Finish, but also repeats the removals from the lists that appear to be
// done. An interruption can leave a deleted attached tag listed, or a removal in only one group,
// which later reads may miss. Garbage collection does not finish the deletion of a purged manifest.
func (p *ManifestPermit) FinishForPurge(ctx context.Context, rec *format.Record) error {
	if err := p.Finish(ctx, rec); err != nil {
		return err
	}
	s, repository, d := p.gate.store, p.manifest.Repository, p.manifest.Digest
	tags, err := s.ReadTags(ctx, repository, AttachedTags(d))
	if err != nil {
		return err
	}
	for _, t := range tags {
		if _, wasDeleted := t.DeletedWith(d, rec); wasDeleted {
			if err := s.unlistTag(ctx, repository, t.Name, t.Record.Timestamp); err != nil {
				return err
			}
		}
	}
	return s.unlist(ctx, repository, d, rec, p.gate.actor.Name)
}

// ListEarlierPurges completes the list of purged content (db.PurgedList) with the purges of earlier
// releases, which did not maintain the list. It reads all records to find these purges. After one
// call has succeeded for a store, later calls do nothing.
func (s *Store) ListEarlierPurges(ctx context.Context) error {
	list, err := s.records.List(ctx, db.PurgedList)
	if err != nil {
		return err
	}
	if list.Fence() != 0 || s.opt.ReadOnly {
		return nil
	}
	if err := s.records.Each(ctx, func(rec *format.Record) error { return s.ListPurge(ctx, rec) }); err != nil {
		return err
	}
	return s.records.Append(ctx, db.PurgedList, format.ListEntry{Type: format.ListFence, Timestamp: s.records.Now()})
}

// EachPurge calls f for each manifest or blob that an operator has purged and that has not been
// pushed again since. It passes the keys of unreadable records to onDamage, unless that is nil.
func (s *Store) EachPurge(ctx context.Context, onDamage func(key string), f func(PurgeMarker) error) error {
	list, err := s.records.List(ctx, db.PurgedList)
	if err != nil {
		return err
	}
	keys, _ := list.Names("", list.Len())
	return s.records.EachRecord(ctx, keys, func(_ int, rec *format.Record) error {
		if m, ok := purgeMarkerOf(rec); ok {
			return f(m)
		}
		isUnreadable := rec != nil && rec.State == format.StateQuarantined && rec.Timestamp == 0
		if isUnreadable && onDamage != nil {
			onDamage(rec.Name)
		}
		return nil
	})
}

// HasContentOf reports whether the repository has the manifest or blob that a purge marker names.
func (s *Store) HasContentOf(ctx context.Context, m PurgeMarker) (bool, error) {
	rec, err := s.records.Read(ctx, m.Key())
	return rec.Exists(), err
}

// LacksPurge reports whether the repository has neither the purge that a marker of another copy of
// the registry names, nor a later push of that content.
func (s *Store) LacksPurge(ctx context.Context, m PurgeMarker) (bool, error) {
	rec, err := s.records.Read(ctx, m.Key())
	if err != nil {
		return false, err
	}
	_, purged := purgeMarkerOf(rec)
	return !purged && (rec == nil || rec.Mtime.Time().Before(m.Erased)), nil
}

// LacksManifest reports whether the repository has neither a manifest that another copy of the
// registry received at the given time, nor a purge or a later deletion of that manifest.
func (s *Store) LacksManifest(ctx context.Context, repository string, d digest.Digest, pushed time.Time) (bool, error) {
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return false, err
	}
	if db.Visible(rec) {
		return false, nil
	}
	_, purged := purgeMarkerOf(rec)
	return !purged && (rec == nil || rec.Mtime.Time().Before(pushed)), nil
}

// AddPurge restores the tombstone of a purged manifest or blob, unless the repository has that
// content. AddPurge reads the store to check this, so the caller must have added all images and
// called Flush first.
func (l *Loader) AddPurge(ctx context.Context, m PurgeMarker) error {
	if err := errors.Join(CheckRepository(m.Repository), CheckDigest(m.Digest)); err != nil {
		return err
	}
	exists, err := l.store.HasContentOf(ctx, m)
	if err != nil {
		return err
	}
	if exists {
		return nil
	}
	ts := l.Timestamp(timestampOf(m.Erased))
	return l.add(ctx, func(b *batch) {
		b.append(db.PurgedList, format.Add(m.Key(), ts))
		b.write(&format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: m.Key(), Attrs: map[string][]byte{db.AttrPurged: []byte(ByPurge)}})
	})
}
