package store

import (
	"github.com/tidwall/btree"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// entryMap holds the entries of a list, sorted by name. The interface keeps the generic
// B-tree out of List, because every importing package would otherwise compile it again.
type entryMap interface {
	Get(name string) (format.ListEntry, bool)
	Set(name string, e format.ListEntry) (old format.ListEntry, replaced bool)
	Len() int
	Ascend(from string, f func(string, format.ListEntry) bool)
	Scan(f func(string, format.ListEntry) bool)
	Values() []format.ListEntry
	snapshot() entryMap // returns a copy-on-write clone
}

type entryTree struct {
	*btree.Map[string, format.ListEntry]
}

func newEntryMap() entryMap { return entryTree{new(btree.Map[string, format.ListEntry])} }

func (t entryTree) snapshot() entryMap { return entryTree{t.Copy()} }
