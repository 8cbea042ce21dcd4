package db

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Uses is the result of searching the back-references of a blob or manifest.
type Uses struct {
	// Current is the Name of a visible or unknown User, of a damaged manifest, or "".
	Current string
	// Pending is the Name of a User that a push may be about to write or revive, or "". It is set
	// only if Current is not.
	Pending string
}

// PendingUseTimeout is how long a push may take to write its manifest, tag, or link after it has
// added the back-reference. The time is long because the storage may execute a write an hour after
// it was sent, and clocks differ by minutes.
const PendingUseTimeout = 7 * timescale.Hour / 6

// IsPending reports whether a push that added a back-reference at ts may still be in progress.
func (db *DB) IsPending(ts format.Timestamp) bool { return db.pendingUntil(ts).After(db.opt.Now()) }

// mayBeRunning reports whether the push or deletion of a manifest that has announced itself at ts
// may still change records. On a single server, a restart ends all such requests; see CheckRunning.
func (db *DB) mayBeRunning(ctx context.Context, ts format.Timestamp) bool {
	return db.IsPending(ts) && !db.records.PredatesNode(ctx, ts)
}

// CheckRunning fails with ErrConflict if other requests regard the announcement at ts as that of a
// dead request. A command can outlive the node, and a clock can go back, so the push or deletion of
// a manifest calls CheckRunning just before it changes the manifest or a tag.
func (db *DB) CheckRunning(ctx context.Context, ts format.Timestamp) error {
	if db.records.PredatesNode(ctx, ts) {
		return ErrConflict
	}
	return nil
}

// IsBeingPushed reports whether a push may still write the record of a user.
func (db *DB) IsBeingPushed(ctx context.Context, user User) bool {
	if user.Kind == LinkUser { // An upload does not call CheckRunning.
		return db.IsPending(user.Announced())
	}
	return db.mayBeRunning(ctx, user.Announced())
}

// MayArrive reports whether a push that added a back-reference or list entry at ts may still write
// its record. It allows the push a whole grace period (Options.Grace), which is a more cautious
// limit than PendingUseTimeout.
func (db *DB) MayArrive(ts format.Timestamp) bool {
	return ts.Time().Add(db.opt.Grace).After(db.opt.Now())
}

// ManifestUses searches a repository for a manifest that refers to the blob or manifest d.
func (db *DB) ManifestUses(ctx context.Context, repository string, d digest.Digest) (Uses, error) {
	return db.Uses(ctx, Object{repository, d}, nil)
}

// Uses searches a majority of the groups for the newest manifest or link that refers to an object.
func (db *DB) Uses(ctx context.Context, o Object, ignored map[digest.Digest]bool) (Uses, error) {
	users, err := db.Users(ctx, Majority, o)
	if err != nil {
		return Uses{}, err
	}
	return users.Uses(ctx, ignored)
}

// Uses is like DB.Uses, for back-references that were already read.
func (us Users) Uses(ctx context.Context, ignored map[digest.Digest]bool) (Uses, error) {
	var u Uses
	for user, err := range us.Read(ctx, ignored) {
		switch {
		case err != nil:
			return u, err
		case user.Kind == TagUser:
		case Visible(user.Record), user.Kind == UnknownUser, user.Kind == ManifestUser && Damaged(user.Record):
			return Uses{Current: user.Name}, nil
		case user.Keeps(), us.db.IsBeingPushed(ctx, user):
			u.Pending = cmp.Or(u.Pending, user.Name)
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
	users, err := db.Users(ctx, Majority, Object{repository, d})
	return users.Names(TagUser), err
}

// CurrentTags lists the tags that point to a manifest.
func (db *DB) CurrentTags(ctx context.Context, repository string, d digest.Digest) ([]string, error) {
	return db.SelectedTags(ctx, repository, d, func(string) bool { return true })
}

// SelectedTags is like CurrentTags, but reads only the tags whose names are selected.
func (db *DB) SelectedTags(ctx context.Context, repository string, d digest.Digest, isSelected func(tag string) bool) (tags []string, err error) {
	names, err := db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !isSelected(name) {
			continue
		}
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
