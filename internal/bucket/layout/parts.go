package layout

import (
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Part names an object that holds some of the lines of a catalog. Snapshots share unchanged parts.
type Part struct {
	Key  string `json:"key"`
	Size int64  `json:"size"` // in bytes
	// Kind is the type of data in the part, such as "tokens" or "pulls", as named by package kinds.
	// It is "" for a part with manifests and tags.
	Kind string `json:"kind,omitempty"`
	// Fingerprint identifies the part's content, so that the backup can reuse an unchanged part in
	// its next snapshot. Readers of the backup ignore it.
	Fingerprint string `json:"fingerprint"`
}

// These types describe the lines of a part. They are aliases, because a part uses the same line
// format as the file _registry.jsonl that the export command writes.
type (
	// Line is an entry of the catalog.
	Line = statefile.Line
	// Manifest is the line of a manifest or an index.
	Manifest = statefile.Manifest
)

// WritePart stores lines of JSON as a new part, under a new random key, and returns the part's
// description.
func (b *Bucket) WritePart(ctx context.Context, kind, fingerprint string, lines []byte) (p Part, err error) {
	p = Part{Key: partsPrefix + b.NewID() + linesSuffix, Kind: kind, Fingerprint: fingerprint}
	p.Size, err = b.writeLines(ctx, p.Key, lines)
	return p, err
}

// ReadPart calls f for each line of a part. It fails with ErrDamaged if the part is missing or
// corrupted, possibly after some calls.
func (b *Bucket) ReadPart(ctx context.Context, key string, f func(*Line) error) error {
	return readLines(ctx, b, key, f)
}

// PartObjects calls f for the object of each part.
func (b *Bucket) PartObjects(ctx context.Context, f func(s3.Object)) error {
	return b.List(ctx, partsPrefix, func(o s3.Object) error {
		if isPartKey(o.Key) {
			f(o)
		}
		return nil
	})
}

func isPartKey(key string) bool {
	name, hasPrefix := strings.CutPrefix(key, partsPrefix)
	id, hasSuffix := strings.CutSuffix(name, linesSuffix)
	return hasPrefix && hasSuffix && isID(id)
}
