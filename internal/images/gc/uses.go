package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// uses summarizes the users of a link or a blob.
type uses struct {
	keeper string // the name of a user that keeps the object; the other fields are then incomplete
	// isKeeperDeleted means that the keeper needs the object only for an undelete.
	isKeeperDeleted bool
	// pushed is the newest user whose record a push may still write.
	pushed db.User
	// deleted is the time of the latest deletion that an undelete may still reverse.
	deleted format.Timestamp
	// manifests lists the deleted manifests that refer to a link, and are not erased yet.
	manifests []digest.Digest
}

// findUses reads the users of a link or blob from all groups. Every mode decides by its result.
func (r *collection) findUses(ctx context.Context, o db.Object) (u uses, err error) {
	if err := r.records.CheckComplete(ctx); err != nil {
		return u, err
	}
	users, err := r.db.Users(ctx, db.AllGroups, o)
	if err != nil {
		return u, err
	}
	for user, err := range users.Read(ctx, nil) {
		if err != nil {
			return u, err
		}
		if user.Kind == db.TagUser && r.mode == scheduled {
			continue // The tag refers to a manifest with the same digest.
		}
		keeps, err := r.keeps(ctx, o, user)
		if err != nil {
			return uses{keeper: user.Name}, err
		}
		if keeps {
			return uses{keeper: user.Name, isKeeperDeleted: user.IsDeleted()}, nil
		}
		u.add(user)
	}
	return u, nil
}

// add adds a user that does not keep the object now.
func (u *uses) add(user db.User) {
	if user.Announced() > u.pushed.Announced() {
		u.pushed = user
	}
	if user.IsDeleted() {
		u.deleted = max(u.deleted, user.Record.Mtime)
		if user.Kind == db.ManifestUser {
			u.manifests = append(u.manifests, digest.Digest(user.Name))
		}
	}
}
