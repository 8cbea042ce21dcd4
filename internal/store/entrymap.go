package store

import (
	"bytes"

	"github.com/tidwall/btree"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// entryMap holds the entries of a list, sorted by name. It is an interface so that the definition
// of List does not mention the generic B-tree type. Otherwise the compiler would instantiate the
// B-tree again in every package that imports this package.
type entryMap interface {
	Get(name string) (format.ListEntry, bool)
	Set(e format.ListEntry)
	Len() int
	Ascend(from string, f func(format.ListEntry) bool)
	snapshot() entryMap // returns a copy-on-write clone
}

type entryTree struct {
	entries *btree.Map[string, packedEntry]
	last    *entryDetails // of the last entry with a value
}

// packedEntry is an addition or a tombstone without its name, in a third of the memory.
type packedEntry struct {
	timestamp format.Timestamp
	size      uint64
	*entryDetails
}

// entryDetails holds the fields that most entries of a list share. It is immutable.
type entryDetails struct {
	kind  format.ListType
	value []byte
}

var (
	plainAddition = &entryDetails{kind: format.ListAdd}
	tombstone     = &entryDetails{kind: format.ListDrop}
)

func (p packedEntry) unpack(name string) format.ListEntry {
	return format.ListEntry{Type: p.kind, Timestamp: p.timestamp, Name: name, Size: p.size, Value: p.value}
}

func newEntryMap() entryMap { return &entryTree{new(btree.Map[string, packedEntry]), plainAddition} }

func (t *entryTree) Get(name string) (format.ListEntry, bool) {
	if p, ok := t.entries.Get(name); ok {
		return p.unpack(name), true
	}
	return format.ListEntry{}, false
}

func (t *entryTree) Set(e format.ListEntry) {
	t.entries.Set(e.Name, packedEntry{e.Timestamp, e.Size, t.detailsOf(&e)})
}

func (t *entryTree) detailsOf(e *format.ListEntry) *entryDetails {
	switch {
	case e.Dropped():
		return tombstone
	case len(e.Value) == 0:
		return plainAddition
	case !bytes.Equal(e.Value, t.last.value):
		t.last = &entryDetails{format.ListAdd, e.Value}
	}
	return t.last
}

func (t *entryTree) Len() int { return t.entries.Len() }

func (t *entryTree) Ascend(from string, f func(format.ListEntry) bool) {
	t.entries.Ascend(from, func(name string, p packedEntry) bool { return f(p.unpack(name)) })
}

func (t *entryTree) snapshot() entryMap { return &entryTree{t.entries.Copy(), t.last} }
