package db

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Uses is the result of searching the back-references of a blob or manifest.
type Uses struct {
	// Current names a manifest or repository that refers to the object now. It is "" if the search
	// has found none.
	Current string
	// Pending names a manifest or repository that may be about to refer to the object, because its
	// back-reference was added recently and has not been removed since. It is "" if the search has
	// found none.
	Pending string
}

// PendingUseTimeout is how long a push may take to write its manifest, tag, or link after it has
// added the back-reference. The time is long because the storage may execute a write an hour after
// it was sent, and clocks differ by minutes.
const PendingUseTimeout = 7 * timescale.Hour / 6

// mayStillRefer reports whether a back-reference may yet become valid, although the manifest or
// link that it names does not exist now. rec is the record of that manifest or link, and ts is when
// the back-reference was added. There are two such cases: rec is only marked for deletion, so a
// push can revive it, or the push that added the back-reference may still write rec.
func (db *DB) mayStillRefer(rec *format.Record, ts format.Timestamp) bool {
	return Revivable(rec) || db.pendingUntil(ts).After(db.opt.Now()) && !Superseded(rec, ts)
}

// MayArrive reports whether a push that added a back-reference or list entry at ts may still write
// its record. It allows the push a whole grace period (Options.Grace), which is a more cautious
// limit than PendingUseTimeout.
func (db *DB) MayArrive(ts format.Timestamp) bool {
	return ts.Time().Add(db.opt.Grace).After(db.opt.Now())
}

// ManifestUses searches a repository for a manifest that refers to the blob or manifest with digest
// d. It examines the newest manifests first.
func (db *DB) ManifestUses(ctx context.Context, repository string, d digest.Digest) (Uses, error) {
	u, _, err := db.Backrefs(ctx, repository, d)
	return u, err
}

// ManifestUsesExcept is like ManifestUses, but does not count the manifests in the set ignored.
func (db *DB) ManifestUsesExcept(ctx context.Context, repository string, d digest.Digest, ignored map[digest.Digest]bool) (Uses, error) {
	u, _, err := db.backrefsExcept(ctx, repository, d, ignored)
	return u, err
}

// Backrefs returns the results of ManifestUses and TagsEverSet, but reads the list of
// back-references only once.
func (db *DB) Backrefs(ctx context.Context, repository string, d digest.Digest) (u Uses, tags []string, err error) {
	return db.backrefsExcept(ctx, repository, d, nil)
}

func (db *DB) backrefsExcept(ctx context.Context, repository string, d digest.Digest, except map[digest.Digest]bool) (u Uses, tags []string, err error) {
	list, err := db.records.List(ctx, BackrefList(repository, d))
	if err != nil {
		return u, nil, err
	}
	for e := range list.ByAge() {
		user, tag, err := ParseBackref(e.Name)
		if err != nil || e.Dropped() {
			continue
		}
		if tag != "" {
			tags = append(tags, tag)
			continue
		}
		if u.Current != "" || except[user] {
			continue
		}
		rec, err := db.records.Read(ctx, ManifestKey(repository, user))
		if err != nil {
			return u, nil, err
		}
		if Visible(rec) {
			u.Current = string(user)
			continue
		}
		if u.Pending == "" && db.mayStillRefer(rec, e.Timestamp) {
			u.Pending = string(user)
		}
	}
	return u, tags, nil
}

// LinkUses searches the back-references of the blob d for a repository that has a link to the blob,
// or may be about to get one.
func (db *DB) LinkUses(ctx context.Context, d digest.Digest) (Uses, error) {
	var u Uses
	list, err := db.records.List(ctx, BlobBackrefList(d))
	if err != nil {
		return u, err
	}
	for e := range list.ByAge() {
		if e.Dropped() {
			continue
		}
		rec, err := db.records.Read(ctx, LinkKey(e.Name, d))
		if err != nil {
			return u, err
		}
		if Visible(rec) {
			u.Current = e.Name
			return u, nil
		}
		if u.Pending == "" && db.mayStillRefer(rec, e.Timestamp) {
			u.Pending = e.Name
		}
	}
	return u, nil
}

// TagsEverSet returns the tags in a manifest's back-references. These are all tags that have ever
// pointed to the manifest, plus the tags of unfinished or failed pushes.
//
// Reading the back-references also advances the logical clock, so any later timestamp of this
// process is newer than theirs.
func (db *DB) TagsEverSet(ctx context.Context, repository string, d digest.Digest) (tags []string, err error) {
	list, err := db.records.List(ctx, BackrefList(repository, d))
	if err != nil {
		return nil, err
	}
	for e := range list.ByAge() {
		if _, tag, err := ParseBackref(e.Name); err == nil && tag != "" && !e.Dropped() {
			tags = append(tags, tag)
		}
	}
	return tags, nil
}

// CurrentTags lists the tags that point to a manifest.
func (db *DB) CurrentTags(ctx context.Context, repository string, d digest.Digest) (tags []string, err error) {
	names, err := db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		t, err := db.ReadTag(ctx, repository, name)
		if err != nil {
			return nil, err
		}
		if t.Digest == d {
			tags = append(tags, name)
		}
	}
	slices.Sort(tags)
	return tags, nil
}
