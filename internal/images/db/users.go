package db

import (
	"context"
	"iter"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A User is a manifest, tag, or link that an object's back-references name.
type User struct {
	// Name is the manifest's digest, the tag, or the link's repository. For an unknown user, it is
	// the quoted back-reference.
	Name string
	Kind UserKind
	Key  string // of the user's record; "" for an unknown user
	// Record is nil if it is missing. Only Users.Read sets it, and only for manifests and links.
	Record *format.Record
	added  format.Timestamp
}

// UserKind says what a back-reference names.
type UserKind int

// These are the kinds of users.
const (
	UnknownUser UserKind = iota // written by a newer release
	ManifestUser
	TagUser
	LinkUser
)

// Keeps reports whether the user keeps its object, whatever the reason for the removal. A condemned
// or damaged user does, because a push can revive it. Tags are left to images.Store.Holds.
func (u User) Keeps() bool {
	switch u.Kind {
	case UnknownUser:
		return true
	case LinkUser:
		return u.Record.Exists()
	}
	return Visible(u.Record) || Revivable(u.Record) || Damaged(u.Record)
}

// IsDeleted reports whether the user was deleted in a way that an undelete can reverse.
func (u User) IsDeleted() bool {
	if u.Kind == LinkUser {
		return u.Record != nil && !u.Record.Exists() && u.Record.Attrs[AttrPurged] == nil
	}
	return Restorable(u.Record)
}

// Announced returns when a push added the back-reference, or 0 if a later deletion has superseded
// that push. A recent push may still write the user's record.
func (u User) Announced() format.Timestamp {
	if Superseded(u.Record, u.added) {
		return 0
	}
	return u.added
}

// Reads selects the groups that must answer.
type Reads int

const (
	// Majority finds every acknowledged write, which is enough for a request.
	Majority Reads = iota
	// AllGroups also finds the writes of failed requests, which may take effect later. A permanent
	// removal needs it. It fails if a group is unreachable, or if any replica of a list is damaged.
	AllGroups
)

// Read reads a record from the given groups.
func (db *DB) Read(ctx context.Context, from Reads, key string) (*format.Record, error) {
	if from == AllGroups {
		return db.records.ReadEverywhere(ctx, key)
	}
	return db.records.Read(ctx, key)
}

// Object is a manifest or link in a repository. Without a repository, it is a blob.
type Object struct {
	Repository string
	Digest     digest.Digest
}

// UsersIn yields the users in the object's back-references, newest first, without their records.
func (o Object) UsersIn(backrefs *store.List) iter.Seq[User] {
	return func(yield func(User) bool) {
		for e := range backrefs.ByAge() {
			if !e.Dropped() && !yield(o.user(e)) {
				return
			}
		}
	}
}

func (o Object) user(e format.ListEntry) User {
	if o.Repository == "" {
		return User{Kind: LinkUser, Name: e.Name, Key: LinkKey(e.Name, o.Digest), added: e.Timestamp}
	}
	manifest, tag, err := ParseBackref(e.Name)
	switch {
	case err != nil:
		return User{Kind: UnknownUser, Name: strconv.Quote(e.Name), added: e.Timestamp}
	case tag != "":
		return User{Kind: TagUser, Name: tag, Key: TagKey(o.Repository, tag), added: e.Timestamp}
	}
	return User{Kind: ManifestUser, Name: string(manifest), Key: ManifestKey(o.Repository, manifest), added: e.Timestamp}
}

// Users holds the back-references of an object.
type Users struct {
	Backrefs *store.List
	object   Object
	from     Reads
	db       *DB
}

// Users reads the back-references of an object from the given groups.
func (db *DB) Users(ctx context.Context, from Reads, o Object) (Users, error) {
	list := BackrefList(o.Repository, o.Digest) // Without a repository, this is BlobBackrefList.
	readList := db.records.List
	if from == AllGroups {
		readList = db.records.ListEverywhere
	}
	backrefs, err := readList(ctx, list)
	return Users{Backrefs: backrefs, object: o, from: from, db: db}, err
}

// Read yields the users with their records, newest first, except for the ignored manifests. It
// reads one record at a time, because the first user usually decides.
func (us Users) Read(ctx context.Context, ignored map[digest.Digest]bool) iter.Seq2[User, error] {
	return func(yield func(User, error) bool) {
		for user := range us.object.UsersIn(us.Backrefs) {
			if ignored[digest.Digest(user.Name)] {
				continue
			}
			var err error
			if user.Kind == ManifestUser || user.Kind == LinkUser {
				user.Record, err = us.db.Read(ctx, us.from, user.Key)
			}
			if !yield(user, err) {
				return
			}
		}
	}
}

// Names returns the names of the users of one kind, newest first.
func (us Users) Names(kind UserKind) (names []string) {
	for user := range us.object.UsersIn(us.Backrefs) {
		if user.Kind == kind {
			names = append(names, user.Name)
		}
	}
	return names
}

// ManifestBackrefs returns the manifests of a repository that refer to the blob or manifest d,
// according to d's back-references, newest first. These manifests need not exist: they may have
// been deleted, or their push may have failed.
func (db *DB) ManifestBackrefs(ctx context.Context, repository string, d digest.Digest) (manifests []digest.Digest, err error) {
	users, err := db.Users(ctx, Majority, Object{Repository: repository, Digest: d})
	for _, name := range users.Names(ManifestUser) {
		manifests = append(manifests, digest.Digest(name))
	}
	return manifests, err
}
