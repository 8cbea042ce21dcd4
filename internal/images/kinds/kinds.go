// Package kinds says for each kind of record and list whether the backup in a bucket holds it. For
// the kinds that it holds, apart from the images themselves, this package also saves and loads the
// data. An item of such a kind is called a fact.
//
// Each kind of fact has its own parts in a snapshot, and the snapshot lists the kinds that it
// holds. A restore can therefore tell an empty kind from one that the snapshot's writer did not
// know.
package kinds

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// Treatment specifies whether and how a backup saves one kind of record.
type Treatment int

const (
	// WithImages means that the lines of manifests and tags hold the data.
	WithImages Treatment = iota + 1
	// AsFacts means that the kind's Codec saves and loads the data.
	AsFacts
	// Derived means that a restore or the running registry rebuilds the data.
	Derived
	// Omitted means that the data is lost. docs/recovery.md lists what users can notice.
	Omitted
)

// Kind is a kind of record or list.
type Kind struct {
	// Keys lists the prefixes of the names of the records and lists.
	Keys      []string
	Treatment Treatment

	// The remaining fields apply only to AsFacts.

	// Name identifies the kind in snapshots and messages, and must never change.
	Name string
	Codec
	// Hourly is set for facts that change all day. They are saved hourly instead of in each round.
	Hourly bool
	// FromNewest makes a restore of an earlier snapshot take the facts from the newest snapshot,
	// because going back in time must not undo a decision about security.
	FromNewest bool
	// InMixedParts recognizes the kind's lines in the snapshots of earlier versions, which list no
	// kinds, and store these lines in the same parts as images. It is nil if those snapshots lack
	// the kind.
	InMixedParts func(*statefile.Line) bool
}

// Codec saves and loads the facts of a kind.
type Codec struct {
	// Save calls add for each fact, in an order that depends only on the facts.
	Save func(ctx context.Context, k *Kind, from Source, add func(Fact) error) error
	// Load stores a line that Save has produced. It must be idempotent, and safe for concurrent
	// use. The line may have been tampered with.
	Load func(ctx context.Context, k *Kind, to Target, l *statefile.Line) error
}

// Source is the registry whose facts are saved.
type Source struct {
	*images.Store
	// Repositories holds the sorted names of the repositories.
	Repositories []string
	// Tokens calls f with the stored form of each token. If it is nil, no tokens are saved.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
}

// Target is the registry into which facts are loaded. It already has its images.
type Target struct {
	*images.Loader
	// Token stores a token.
	Token func(ctx context.Context, stored []byte) error
}

// Fact is one line of a part.
type Fact struct {
	// Key identifies the fact within its kind.
	Key  string
	Line statefile.Line
	// Read, if not nil, returns the complete line of a fact that is too large to keep in memory.
	// Line then only has to change whenever the result of Read does.
	Read func(ctx context.Context) (statefile.Line, error)
}

// ErrInvalid means that a line does not belong to the kind of its part.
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

func (k *Kind) has(name string) bool {
	return slices.ContainsFunc(k.Keys, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Facts returns the kinds of facts, in the order in which a restore loads them.
func Facts() []*Kind {
	return slices.DeleteFunc(slices.Clone(table), func(k *Kind) bool { return k.Treatment != AsFacts })
}

// Names returns the names of the kinds of facts.
func Names() (names []string) {
	for _, k := range Facts() {
		names = append(names, k.Name)
	}
	return names
}
