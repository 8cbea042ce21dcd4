package contents

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"iter"
	"math/bits"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Part is a subset of the table's entries that the backup stores as one object. It is valid until
// the next scan.
type Part struct {
	// Kind names the type of data in the part, such as "tokens". It is "" for a part with manifests
	// and tags.
	Kind string
	// Fingerprint is a hash of the part's lines. Parts with the same fingerprint have the same
	// content.
	Fingerprint string
	entries     []entry
}

type entry struct {
	*item
	repository string
	// read, if not nil, fetches the entry's line from the store. It is set for a line that is too
	// large to keep in memory.
	read func(context.Context) (statefile.Line, error)
}

// bytesPerEntry converts bytes into entries, the unit of Options.PartSize. A line counts as one
// extra entry for every bytesPerEntry bytes, so that parts with long lines do not grow too large.
const bytesPerEntry = 4 << 10

// Parts divides the table into parts, each of which the backup stores as one object. The parts
// with manifests and tags come first, followed by the parts with other data, such as tokens.
func (c *Table) Parts() []Part {
	parts := c.divideByAge()
	for _, k := range kinds.Facts() {
		parts = append(parts, c.facts[k]...)
	}
	return parts
}

// Kinds returns the names of all kinds of facts, such as "tokens".
func (c *Table) Kinds() []string { return kinds.Names() }

// divideByAge sorts the manifests and tags by the time of their last change, and cuts that sequence
// into parts. It returns the newest part first.
//
// Sorting by time puts the manifest and the tag of a push into the same part, so only one part has
// to be uploaded again. Assigning entries to parts by hash would change two parts for each push.
//
// As in content-defined chunking, the cut points depend on the entries rather than on their
// positions. Deleting an entry therefore rarely changes more than one part.
func (c *Table) divideByAge() (parts []Part) {
	entries := c.byAge.update(c.entries())
	// Each part first takes PartSize/2 entries. After that, each entry ends the part with a
	// probability of 2/PartSize, decided by its hash. That adds another PartSize/2 entries on
	// average. A long entry counts as several entries.
	half := (c.opt.PartSize + 1) / 2
	start, total := 0, 0
	for i, e := range entries {
		weight := 1 + int(e.size)/bytesPerEntry
		total += weight
		isCut := total > half && e.place%uint32(half) < uint32(weight)
		if isCut || total >= 4*c.opt.PartSize || i == len(entries)-1 {
			parts = append(parts, newPart("", entries[start:i+1]))
			start = i + 1
			total = 0
		}
	}
	slices.Reverse(parts)
	return parts
}

func newPart(kind string, entries []entry) Part {
	hash := sha256.New()
	hash.Write([]byte(kind))
	for _, e := range entries {
		hash.Write(e.sum[:])
	}
	return Part{Kind: kind, Fingerprint: hex.EncodeToString(hash.Sum(nil)[:16]), entries: entries}
}

// divide distributes entries over parts by linear hashing, so that a changed entry changes only its
// own part, and growth splits only one part at a time. weight is the total size of the entries, in
// units of bytesPerEntry. The number of parts is weight divided by Options.PartSize, rounded up.
func (c *Table) divide(kind string, weight int, entries iter.Seq[entry]) []Part {
	parts := make([]Part, (weight+c.opt.PartSize-1)/c.opt.PartSize)
	mask := uint32(1)<<bits.Len(uint(len(parts))) - 1
	for e := range entries {
		i := e.place & mask
		if int(i) >= len(parts) {
			i &= mask >> 1
		}
		parts[i].entries = append(parts[i].entries, e)
	}
	for i := range parts {
		parts[i] = newPart(kind, parts[i].entries)
	}
	return parts
}

// entries yields the manifests and tags that belong in the backup, across all repositories.
func (c *Table) entries() iter.Seq[entry] {
	return func(yield func(entry) bool) {
		all := func(repository string, items []*item) bool {
			for _, it := range items {
				if it.size > 0 && !it.mirrored && !yield(entry{item: it, repository: repository}) {
					return false
				}
			}
			return true
		}
		for _, r := range c.repositories {
			if !all(r.name, r.manifests) || !all(r.name, r.tags) {
				return
			}
		}
	}
}

// Count returns the numbers of manifests and of existing tags.
func (c *Table) Count() (manifests, tags int) {
	for e := range c.entries() {
		if e.line == nil {
			manifests++
		} else if len(e.needs) > 0 {
			tags++
		}
	}
	return manifests, tags
}

// ErrChanged means that a manifest was erased or damaged since the scan, or that a blob or child
// manifest that was missing during the scan has since been added. The caller must start again with
// a new Table.
var ErrChanged = errors.New("a manifest changed while the catalog was being written")

// Lines returns the encoded lines of a part. It can fail with ErrChanged.
func (c *Table) Lines(ctx context.Context, p Part) (lines []byte, err error) {
	for _, e := range p.entries {
		line := e.line
		if e.read != nil {
			line, err = factLine(ctx, e)
		} else if line == nil {
			line, err = c.manifestLine(ctx, e)
		}
		if images.IsLost(err) || errors.Is(err, ErrLost) {
			return nil, ErrChanged
		} else if err != nil {
			return nil, err
		}
		lines = append(lines, line...)
	}
	return lines, nil
}

func factLine(ctx context.Context, e entry) ([]byte, error) {
	line, err := e.read(ctx)
	if err != nil {
		return nil, err
	}
	return line.Encode()
}

func (c *Table) manifestLine(ctx context.Context, e entry) ([]byte, error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	d, err := db.UnpackDigest(e.name)
	if err != nil {
		return nil, err
	}
	rec, err := c.store.DB().Records().Read(ctx, db.ManifestKey(e.repository, d))
	if err != nil {
		return nil, err
	}
	m, _, err := c.describe(ctx, e.repository, d, rec)
	if err != nil {
		return nil, err
	}
	if m != nil {
		m.ManifestTimes = *e.times
	}
	again := item{name: e.name}
	if err := c.setLine(&again, e.repository, statefile.Line{Manifest: m}); err != nil || again.sum == e.sum {
		return again.line, err
	}
	return nil, ErrChanged
}
