// Package schema declares every stored list, and what its damage means. Readers, repairs, the
// backup, and the status all follow this one table.
//
// A list is damaged if too few of its replicas are intact, so that it may lack entries.
// A lost addition hides a name, and a lost removal brings one back. To salvage a list is to keep
// its readable entries, and to give up the others.
package schema

import (
	"iter"
	"slices"
	"strings"
)

// Scope says what follows the prefix in a list's name.
type Scope int

const (
	// Registry is the scope of a list whose name is only its prefix.
	Registry Scope = iota
	// Repository is the scope of the lists whose names end with a repository.
	Repository
	// Object is the scope of the lists whose names end with anything else, such as a digest.
	Object
)

// List describes the lists whose names begin with Prefix. The defaults are the safest choices.
type List struct {
	Prefix string
	Scope  Scope
	// Tolerated makes a read return the readable entries instead of an error. It requires that a
	// lost entry is harmless, or that every reader checks store.List.Damaged.
	Tolerated bool
	// IsIndex means that a repair restores the lost entries from the records. Any other list is
	// salvaged, and only if the operator accepts the loss.
	IsIndex bool
	// RevokedBy is set for a list of grants, and names the list with a second copy of its removals.
	// If both lists are damaged, a revocation may be lost, so no backup or repair keeps the grants.
	RevokedBy string
	// PausesRetention means that images may look unused after the list is salvaged.
	PausesRetention bool
	// Effect tells the operator, in a clause, what happens while the list is damaged.
	Effect string
	// Loss tells the operator, in a clause, what salvaging the list costs. An index has none.
	Loss string
}

// Undeclared describes the lists that the table lacks, such as those of a later version.
var Undeclared = &List{Scope: Object, Effect: "requests that need it fail", Loss: "its unreadable entries are lost"}

// Of returns the description of the named list, or Undeclared.
func Of(name string) *List {
	for _, l := range table {
		if strings.HasPrefix(name, l.Prefix) {
			return l
		}
	}
	return Undeclared
}

// All yields the declared lists.
func All() iter.Seq[*List] { return slices.Values(table) }

// Remedy returns the command that repairs the list.
func (l *List) Remedy() string {
	if l.IsIndex {
		return "repair"
	}
	return "repair --accept-loss"
}
