// Package kinds classifies the records and lists that a registry stores. For each kind, it
// specifies whether the backup in a bucket saves that kind, and how. Backed-up items other than
// images, such as tokens and pull times, are called facts. This package also saves and loads the
// facts.
//
// A snapshot in the bucket consists of objects called parts, which hold lines of JSON
// (statefile.Line). Each kind of fact is stored in its own parts, and the snapshot lists the kinds
// that it covers. A restore can therefore distinguish a kind that has no facts from a kind that the
// snapshot's writer did not know.
//
// A new kind needs one entry in table.go. To back it up, give it a Name and a Codec, such as
// copyLists or copyRecords, and use it in randomHistory, which tests restores. If users can notice
// that a kind is not backed up, say so in the manual. A list whose entries a revocation ends
// belongs in the table of package revocable instead.
package kinds

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Treatment specifies whether and how a backup saves one kind of record.
type Treatment int

const (
	// WithImages means that the data is backed up as part of the manifests and tags.
	WithImages Treatment = iota + 1
	// AsFacts means that the data is backed up separately from the images, as lines that the kind's
	// Codec writes and reads. Such lines are called facts.
	AsFacts
	// Derived means that a restore or the running registry rebuilds the data.
	Derived
	// Omitted means that the data is not backed up, so a restore loses it. The manual lists
	// the effects that users can notice.
	Omitted
)

// Kind is a kind of record or list.
type Kind struct {
	// Keys lists name prefixes. A record or list belongs to this kind if its name begins with one
	// of them.
	Keys      []string
	Treatment Treatment

	// The remaining fields apply only if Treatment is AsFacts.

	// Name identifies the kind in snapshots and messages, and must never change.
	Name string
	Codec
	// Hourly is set for facts that change frequently. They are saved once an hour instead of with
	// every snapshot.
	Hourly bool
	// OfScans is set for hourly facts that are also saved after each scan that may change the
	// verdict of a pull rule.
	OfScans bool
	// FromNewest makes a restore take these facts from the newest snapshot, even if it restores an
	// older snapshot. Restoring older images must not undo a security decision, such as the
	// revocation of a token.
	FromNewest bool
	// OnlyNewest makes a restore omit these facts if the newest snapshot is unreadable or lacks the
	// kind. It is set for permissions that may have been withdrawn since an earlier snapshot.
	OnlyNewest bool
	// InLogins is set if an import of logins needs these facts intact.
	InLogins bool
	// IsLastUse is set for the days of last use. An import of logins carries them too, but
	// tolerates their damage, because they decide nothing.
	IsLastUse bool
	// Decision is set if the facts are decisions. It returns nil for a line that holds no valid
	// one.
	Decision func(*statefile.Line) Decision
	// ListsProhibitions is set if Keys names one list, in which a lost entry would permit
	// something.
	ListsProhibitions bool
	// InMixedParts reports whether a line of an old-format snapshot belongs to this kind. A restore
	// needs this test because the old format mixes images and all kinds of facts in the same
	// objects. InMixedParts is nil if the old format does not include this kind.
	InMixedParts func(*statefile.Line) bool
}

// Codec saves and loads the facts of a kind.
type Codec struct {
	// Save calls add for each fact, in an order that depends only on the facts.
	Save func(ctx context.Context, k *Kind, from Source, add func(Fact) error) error
	// PerRepository replaces Save for a kind that can have a fact for each image.
	PerRepository *RepositoryLists
	// Load stores a line that Save has produced. It must be idempotent, and safe for concurrent
	// use. It must validate the line, because the backup may have been tampered with.
	Load func(ctx context.Context, k *Kind, to Target, l *statefile.Line) error
}

// RepositoryLists describes facts that correspond to the entries of one list in each repository.
type RepositoryLists struct {
	// List returns the name of a repository's list.
	List func(repository string) string
	// Line returns the line for an entry. The entry must change whenever the line changes.
	Line func(ctx context.Context, from *images.Store, repository string, e format.ListEntry) (statefile.Line, error)
	// LineSize is the typical length of a line in bytes.
	LineSize int
}

// Source is the registry whose facts are saved.
type Source struct {
	*images.Store
	// Tokens calls f with the stored form of each token. If it is nil, no tokens are saved.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
	// OnDamagedPurge, which may be nil, gets the key of each purge whose tombstone is unreadable.
	OnDamagedPurge func(key string)
}

// Target is the registry into which facts are loaded. It already has its images.
type Target struct {
	*images.Loader
	// Token stores an access token from the backup, given in the form that Source.Tokens provided.
	Token func(ctx context.Context, stored []byte) error
}

// Fact is one backed-up item other than a manifest or a tag, such as a token. It is stored as one
// line.
type Fact struct {
	// Key identifies the fact within its kind.
	Key  string
	Line statefile.Line
}

// ErrInvalid means that a line of a backup is not valid for the kind of fact that is being loaded.
var ErrInvalid = errors.New("the line is invalid")

// Of returns the kind of a record or list, or nil if the table lacks it.
func Of(name string) *Kind {
	for _, k := range table {
		if k.has(name) {
			return k
		}
	}
	return nil
}

// named returns the kind of fact with a name, or a zero Kind.
func named(name string) *Kind {
	for _, k := range table {
		if k.Name == name {
			return k
		}
	}
	return new(Kind)
}

func (k *Kind) has(name string) bool {
	return slices.ContainsFunc(k.Keys, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Facts returns the kinds that a backup stores separately from the images, such as tokens and pull
// times, in the order in which a restore loads them.
func Facts() []*Kind {
	return slices.DeleteFunc(slices.Clone(table), func(k *Kind) bool { return k.Treatment != AsFacts })
}

// Names returns the names of the kinds that a backup stores separately from the images, such as
// "tokens" and "pulls".
func Names() (names []string) {
	for _, k := range Facts() {
		names = append(names, k.Name)
	}
	return names
}
