package contents

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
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
	items       []*item
	facts       []*fact
}

// bytesPerEntry converts bytes into entries, the unit of Options.PartSize. A line counts as one
// extra entry for every bytesPerEntry bytes, so that parts with long lines do not grow too large.
const bytesPerEntry = 4 << 10

// Parts divides the table into parts, each of which the backup stores as one object. The parts
// with manifests and tags come first, from the newest to the oldest, followed by those with facts.
func (c *Table) Parts() []*Part {
	parts := slices.Clone(c.byAge.parts)
	slices.Reverse(parts)
	for _, k := range kinds.Facts() {
		parts = append(parts, c.facts[k]...)
	}
	return parts
}

// Kinds returns the names of all kinds of facts, such as "tokens".
func (c *Table) Kinds() []string { return kinds.Names() }

func newPart(kind string, items []*item, facts []*fact) *Part {
	hash := sha256.New()
	hash.Write([]byte(kind))
	for _, it := range items {
		hash.Write(it.sum[:])
	}
	for _, f := range facts {
		hash.Write(f.sum[:])
	}
	return &Part{Kind: kind, Fingerprint: hex.EncodeToString(hash.Sum(nil)[:16]), items: items, facts: facts}
}

// Count returns the numbers of manifests and of existing tags.
func (c *Table) Count() (manifests, tags int) { return c.byAge.manifests, c.byAge.tags }

// ErrChanged means that a manifest was erased or damaged since the scan, or that a blob or child
// manifest that was missing during the scan has since been added. The next scan reads that manifest
// again.
var ErrChanged = errors.New("a manifest changed while the catalog was being written")

// Lines returns the encoded lines of a part. It can fail with ErrChanged.
func (c *Table) Lines(ctx context.Context, p *Part) (_ []byte, err error) {
	if p.Kind != "" {
		return factLines(ctx, p.facts)
	}
	lines := make([][]byte, len(p.items))
	var keys []string
	var positions []int // of the manifests in keys
	for i, it := range p.items {
		switch {
		case it.line != nil:
			lines[i] = it.line
		case it.has(isTag):
			lines[i], err = statefile.Line{Tag: it.plainTag()}.Encode()
			if err != nil {
				return nil, err
			}
		default:
			keys = append(keys, db.ManifestKey(it.repository(), digestOf(it.name)))
			positions = append(positions, i)
		}
	}
	err = c.eachManifest(ctx, keys, func(ctx context.Context, n int, rec *format.Record) (err error) {
		i := positions[n]
		lines[i], err = c.manifestLine(ctx, p.items[i], rec)
		return err
	})
	if err != nil {
		return nil, err
	}
	for i, it := range p.items {
		if checksumOf(lines[i]) != it.sum {
			c.invalidate(c.repositories[it.repository()], it)
			err = ErrChanged
		}
	}
	return slices.Concat(lines...), err
}

// manifestLine rebuilds a manifest's line, with the times that the scan has seen. It returns nil if
// the manifest is erased or damaged.
func (c *Table) manifestLine(ctx context.Context, it *item, rec *format.Record) ([]byte, error) {
	m, _, err := c.describe(ctx, it.repository(), digestOf(it.name), rec)
	if isLost(err) {
		return nil, nil
	}
	if m == nil {
		return nil, err
	}
	m.ManifestTimes = it.plainTimes()
	if it.times != nil {
		m.ManifestTimes = *it.times
	}
	return statefile.Line{Manifest: m}.Encode()
}
