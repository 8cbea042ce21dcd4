package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// maxRestorations limits how often restoreManifest tries to restore a manifest whose blobs or
// children are being deleted concurrently.
const maxRestorations = 10

// restoreManifest restores a manifest, and points each of the given tags to it unless the tag has
// changed since it was read. If the manifest exists, it only sets those tags and its unfinished
// ones. It retries if a reference is deleted concurrently.
func (u *undeletion) restoreManifest(ctx context.Context, d digest.Digest, set ...*db.Tag) error {
	return u.visit(d, len(set) > 0, func() error {
		var missing *MissingError
		for range maxRestorations {
			if err := u.restoreOnce(ctx, d, set); !errors.As(err, &missing) {
				return err
			}
			u.forget(missing.Digests)
		}
		return fmt.Errorf("%s@%s: %w: it refers to %s, which was removed", u.request.Repository, d, ErrTooLate, missing.Digests[0])
	})
}

// restoreOnce makes one attempt of restoreManifest. It fails with *MissingError if a reference was
// deleted meanwhile.
func (u *undeletion) restoreOnce(ctx context.Context, d digest.Digest, set []*db.Tag) error {
	rec, err := u.records.Read(ctx, db.ManifestKey(u.request.Repository, d))
	if err != nil {
		return err
	}
	unfinished, err := u.unfinishedTags(ctx, d, rec)
	if err != nil {
		return err
	}
	set = withTags(set, unfinished)
	name := u.request.Repository + "@" + string(d)
	switch {
	case rec == nil, rec.Attrs[db.AttrRefused] != nil:
		return fmt.Errorf("%s: %w: it never existed", name, ErrManifestUnknown)
	case rec.State == format.StateTombstone:
		return tooLateError(name, rec)
	case db.Visible(rec) && len(set) == 0:
		return nil
	case !db.Visible(rec) && !db.Restorable(rec):
		return fmt.Errorf("%s: %w: its content is lost; push the image again", name, ErrManifestUnknown)
	}
	p, err := u.restoration(ctx, u.request.Repository, d, rec, u.request.By)
	if err != nil {
		return err
	}
	if err := u.checkBlocked(ctx, p); err != nil {
		return err
	}
	if !db.Visible(rec) {
		u.reportDeadline(u.db.RestorableUntil(rec))
		for _, r := range p.doc.References {
			if err := u.restoreReference(ctx, name, r, rec.Mtime); err != nil {
				return err
			}
		}
		if err := u.restoreAttached(ctx, d, rec); err != nil {
			return err
		}
		gone, err := u.tagsDeletedWith(ctx, d, rec)
		if err != nil {
			return err
		}
		set = withTags(set, gone)
	}
	if u.request.DryRun {
		for _, t := range set {
			u.reportTag(t.Name)
		}
	} else if err := u.push(ctx, p, set); err != nil {
		return err
	}
	if !db.Visible(rec) {
		u.reportManifest(d)
	}
	return nil
}

// push runs p, which stores the deleted manifest again. It also points each tag in set to the
// manifest, unless the tag has changed since it was read.
func (u *undeletion) push(ctx context.Context, p *put, set []*db.Tag) error {
	p.Way = u.gate.actor.Way
	p.restore.requested = true
	read := tagsByName(set)
	p.restore.wanted = func(now *db.Tag) bool {
		t := read[now.Name]
		return t != nil && t.Digest == now.Digest && t.Set.Equal(now.Set)
	}
	backrefs, err := u.records.List(ctx, db.BackrefList(p.repository, p.Digest))
	if err != nil {
		return err
	}
	p.restore.tagPushed = make(map[string]time.Time, len(set))
	for _, t := range set {
		p.Tags = append(p.Tags, t.Name)
		if e, ok := backrefs.Get(db.TagBackref(t.Name)); ok {
			p.restore.tagPushed[t.Name] = db.TagSet(e)
		}
	}
	slices.Sort(p.Tags)
	p.Tags = slices.Compact(p.Tags)
	if _, err := p.run(ctx); err != nil {
		return err
	}
	for _, tag := range p.Tags {
		if p.set[tag] {
			u.reportTag(tag)
		}
	}
	return nil
}

// withTags adds the tags of more whose names set lacks.
func withTags(set, more []*db.Tag) []*db.Tag {
	have := tagsByName(set)
	for _, t := range more {
		if have[t.Name] == nil {
			set = append(set, t)
		}
	}
	return set
}

func tagsByName(tags []*db.Tag) map[string]*db.Tag {
	byName := make(map[string]*db.Tag, len(tags))
	for _, t := range tags {
		byName[t.Name] = t
	}
	return byName
}

func tooLateError(name string, gone *format.Record) error {
	since := gone.Mtime.Time().Format(time.RFC3339)
	if _, purged := gone.Attrs[db.AttrPurged]; purged {
		return fmt.Errorf("%s: %w: it was purged at %s", name, ErrTooLate, since)
	}
	return fmt.Errorf("%s: %w: its content was removed at %s", name, ErrTooLate, since)
}
