package contents

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"reflect"
	"time"
	"unique"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// item is a manifest or a tag. A table has millions of items, so most are a single allocation of
// 96 bytes, whose strings share the memory of the cached lists.
type item struct {
	name   string // the name of the item's entry in the repository's list of manifests or tags
	target string // the name of the manifest that a tag points to, or ""
	origin unique.Handle[origin]
	// changed is when a manifest was pushed or a tag was last changed, in Unix nanoseconds. The
	// time is itself backed up, so a restored registry arrives at the same parts as the original.
	changed int64
	version format.Timestamp // as in the line
	*details

	// entryHash is a hash of the item's list entry. If that entry has not changed, the item's
	// record has not changed either.
	entryHash uint64
	sum       checksum // of the encoded line
	place     uint32   // see Table.placeOf
	weight    uint16   // how many entries the line counts as (see bytesPerEntry), or 0 without a line
	flags
}

type origin struct{ repository, user string }

// details holds what few items need. It is immutable.
type details struct {
	line     []byte                // the encoded line, if it cannot be rebuilt
	times    *images.ManifestTimes // nil if they equal plainTimes
	children []string              // the names of the manifests that an index points to
}

var noDetails = new(details)

type flags uint8

const (
	isTag        flags = 1 << iota
	isImmutable        // an immutability rule has fixed the tag to its target
	isCached           // the item belongs to the pull-through cache, and is not backed up
	isIncluded         // see ageOrder.include
	awaitsReread       // the item was read before the last Table.Reread
)

func (f *flags) has(flag flags) bool { return *f&flag != 0 }

func (f *flags) set(flag flags, on bool) {
	*f &^= flag
	if on {
		*f |= flag
	}
}

type checksum [16]byte

func checksumOf(b []byte) checksum {
	sum := sha256.Sum256(b)
	return checksum(sum[:])
}

// placeOf returns a salted hash of a name. It determines whether a part ends after an item, and
// which part holds a fact.
func (c *Table) placeOf(repository, name string) uint32 {
	sum := checksumOf([]byte(c.opt.Salt + repository + ":" + name))
	return binary.BigEndian.Uint32(sum[:])
}

func newItem(name string) *item { return &item{name: name, details: noDetails} }

// repository returns the repository of an item that has a line.
func (it *item) repository() string { return it.origin.Value().repository }

// needs returns the names of the manifests that a tag or an index points to.
func (it *item) needs() []string {
	if it.target != "" {
		return []string{it.target}
	}
	return it.children
}

// isMissing reports whether a manifest has no line, although it may have been pushed.
func (it *item) isMissing() bool { return it.weight == 0 && !it.has(isCached) }

// digestOf unpacks a manifest's name, which the scan has already validated.
func digestOf(name string) digest.Digest {
	d, _ := db.UnpackDigest(name)
	return d
}

// setLine sets the fields that all items with a line have, and returns the encoded line.
func (c *Table) setLine(it *item, from origin, l statefile.Line) ([]byte, error) {
	line, err := l.Encode()
	it.origin = unique.Make(from)
	it.sum = checksumOf(line)
	it.place = c.placeOf(from.repository, it.name)
	it.weight = uint16(min(1+len(line)/bytesPerEntry, math.MaxUint16))
	return line, err
}

func (c *Table) setManifest(it *item, m *statefile.Manifest) error {
	_, err := c.setLine(it, origin{m.Repository, m.By}, statefile.Line{Manifest: m})
	it.changed = m.Pushed.UnixNano()
	it.version = m.Version
	if m.Children != nil || m.ManifestTimes != it.plainTimes() {
		it.details = &details{times: new(m.ManifestTimes)}
		for _, child := range m.Children {
			it.children = append(it.children, db.PackDigest(child))
		}
	}
	return err
}

// plainTimes returns the times of a manifest that was pushed only once.
func (it *item) plainTimes() images.ManifestTimes {
	return images.ManifestTimes{By: it.origin.Value().user, Pushed: time.Unix(0, it.changed).UTC(), Version: it.version}
}

func (c *Table) setTag(it *item, t *statefile.Tag) error {
	var last images.TagChange
	switch {
	case len(t.States) > 0:
		last = t.States[0]
		it.target = db.PackDigest(last.Digest)
	case len(t.Deleted) > 0:
		last = t.Deleted[0]
	case t.Immutable == "":
		return nil
	}
	line, err := c.setLine(it, origin{t.Repository, last.By}, statefile.Line{Tag: t})
	if !last.Set.IsZero() {
		it.changed = last.Set.UnixNano()
	}
	it.version = t.Version
	it.set(isTag, true)
	it.set(isImmutable, t.Immutable != "")
	if !reflect.DeepEqual(t, it.plainTag()) {
		it.details = &details{line: line}
	}
	return err
}

// plainTag returns the line of a tag that was pushed only once.
func (it *item) plainTag() *statefile.Tag {
	state := images.TagChange{Digest: digestOf(it.target), Set: time.Unix(0, it.changed).UTC(), By: it.origin.Value().user}
	t := &statefile.Tag{Repository: it.repository(), Name: it.name, States: []images.TagChange{state}}
	t.Version = it.version
	if it.has(isImmutable) {
		t.Immutable = state.Digest
	}
	return t
}
