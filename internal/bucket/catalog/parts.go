package catalog

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"iter"
	"math/bits"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// Part is a share of the catalog's entries. It is valid until the next scan.
type Part struct {
	Kind string // see layout.Part
	// Fingerprint is the same for two parts only if they have the same lines.
	Fingerprint string
	entries     []entry
}

type entry struct {
	*item
	repository string
	read       func(context.Context) (statefile.Line, error) // see fact.read
}

// bytesPerEntry makes a long line count as several entries, so that parts stay small.
const bytesPerEntry = 4 << 10

// Parts returns the parts with manifests and tags, followed by those with facts.
func (c *Catalog) Parts() []Part {
	weight := 0
	for e := range c.entries() {
		weight += 1 + int(e.size)/bytesPerEntry
	}
	parts := c.divide("", weight, c.entries())
	for _, k := range kinds.Facts() {
		parts = append(parts, c.facts[k]...)
	}
	return parts
}

// Kinds returns the value for layout.Snapshot.Kinds.
func (c *Catalog) Kinds() []string { return kinds.Names() }

// divide divides entries of a total weight by linear hashing. A change of an entry therefore
// changes only its own part, and the growth of the catalog splits one part at a time.
func (c *Catalog) divide(kind string, weight int, entries iter.Seq[entry]) []Part {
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
		hash := sha256.New()
		hash.Write([]byte(kind))
		for _, e := range parts[i].entries {
			hash.Write(e.sum[:])
		}
		parts[i].Kind = kind
		parts[i].Fingerprint = hex.EncodeToString(hash.Sum(nil)[:16])
	}
	return parts
}

// entries yields the manifests and tags.
func (c *Catalog) entries() iter.Seq[entry] {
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
func (c *Catalog) Count() (manifests, tags int) {
	for e := range c.entries() {
		if e.line == nil {
			manifests++
		} else if len(e.needs) > 0 {
			tags++
		}
	}
	return manifests, tags
}

// ErrChanged means that a manifest was erased or damaged since the scan, or that a reference that
// it lacked has arrived. The caller needs a new Catalog.
var ErrChanged = errors.New("a manifest changed while the catalog was being written")

// Lines returns the encoded lines of a part. It can fail with ErrChanged.
func (c *Catalog) Lines(ctx context.Context, p Part) (lines []byte, err error) {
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

func (c *Catalog) manifestLine(ctx context.Context, e entry) ([]byte, error) {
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
	if err := c.setLine(&again, e.repository, layout.Line{Manifest: m}); err != nil || again.sum == e.sum {
		return again.line, err
	}
	return nil, ErrChanged
}
