package images

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// nextVersion returns the record to write for the manifest, or the old record if no write is
// needed.
func (p *put) nextVersion(ctx context.Context, ts format.Timestamp, old *format.Record) (*format.Record, error) {
	exists := old != nil && old.State == format.StateLive
	taken := exists && p.takesOver(old)
	refresh := exists && p.resetsAge(old, ts)
	unchanged := exists && !taken
	coversBackrefs := exists && (p.skipsBackrefs || old.Timestamp >= ts)
	switch {
	case unchanged && p.restore != nil && (coversBackrefs || !p.restore.requested):
		return old, nil
	case unchanged && coversBackrefs && !refresh:
		return old, nil
	case p.skipsBackrefs:
		p.skipsBackrefs = false
		return nil, db.ErrConflict
	case old != nil && p.restore != nil && !p.restore.requested:
		// The request is restoring a manifest that a concurrent deletion should have kept. Use the
		// timestamp just above the deleted version's, not the current time. If the manifest is
		// deleted again, that deletion then wins even if this write is delayed.
		ts = old.Timestamp.Next()
	case old != nil && old.Timestamp >= ts:
		return nil, cmp.Or(p.store.records.Observe(old.Timestamp, old.Name), db.ErrConflict)
	}
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: p.key}
	if p.restore != nil {
		// Keep the old Mtime, so that concurrent requests that restore the same version write
		// identical records.
		rec.Mtime = old.Mtime
	}
	if exists && !refresh {
		// The manifest is unchanged, so keep its Mtime. The record is rewritten only to give it the
		// same timestamp as the back-references that this request has just added.
		//
		// A later deletion takes a timestamp just above the record's. Without the rewrite, the
		// back-references would be newer than that deletion, and would look like a push in
		// progress.
		rec.Mtime = old.Mtime
	}
	if exists {
		rec.Content = old.Content
		rec.Inline = old.Inline
		rec.Attrs = old.Attrs
	} else if err := p.storeContent(ctx, rec, old); err != nil {
		return nil, err
	}
	var err error
	switch {
	case !unchanged:
		rec.Attrs, err = p.attributes()
	case rec.Mtime != old.Mtime:
		rec.Attrs, err = db.RenewedAttrs(old)
	}
	return rec, err
}

// resetsAge reports whether a request with the timestamp ts must renew a live manifest's Mtime.
func (p *put) resetsAge(old *format.Record, ts format.Timestamp) bool {
	if p.store.db.NeedsRefresh(old) {
		return true
	}
	return p.byDigest() && old.Mtime < ts
}

// storeContent stores the manifest's content in rec, and discards the content of the old record.
func (p *put) storeContent(ctx context.Context, rec, old *format.Record) error {
	if p.inline == nil && p.content.Empty() {
		if len(p.Content) <= format.InlineLimit {
			p.inline = p.Content
		} else {
			w := p.store.records.NewWriter(ctx, p.key)
			_, err := w.Write(p.Content)
			if err == nil {
				p.content, p.inline, err = w.Flush(ctx)
			}
			if err != nil {
				w.Abandon()
				return err
			}
		}
	}
	rec.Content, rec.Inline = p.content, p.inline
	if old == nil || old.Content.Equal(&p.content) {
		return nil
	}
	return p.store.db.DiscardContent(ctx, old)
}

// takesOver reports whether the request pushes a manifest that the pull-through cache has already
// fetched from upstream. The manifest then becomes an ordinary pushed manifest, which the cache
// does not evict.
func (p *put) takesOver(old *format.Record) bool {
	if p.Origin != "" || p.restore != nil {
		return false
	}
	m, err := db.DescribeManifest(p.Digest, old)
	return err == nil && m.Origin != ""
}

// attributes returns the encoded metadata for the manifest's record.
func (p *put) attributes() (map[string][]byte, error) {
	a := db.ManifestAttr{
		MediaType: p.doc.MediaType, ArtifactType: p.doc.ArtifactType, Subject: p.doc.Subject, Annotations: p.doc.Annotations, By: p.By, Origin: p.Origin,
		Absent: p.absent, FirstPushed: p.firstPushed,
	}
	if p.restore != nil {
		a.Pushed = &p.restore.pushed
	} else if !p.adoptedAt.IsZero() {
		a.Pushed = &p.adoptedAt
	}
	attr, err := json.Marshal(a)
	return map[string][]byte{db.AttrManifest: attr}, err
}
