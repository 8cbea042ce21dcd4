// Package catalog keeps track of the manifests, tags, and facts of a registry, and divides them
// into the parts of a snapshot. After the first scan, it reads only the images that have changed.
package catalog

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Options configure a Catalog.
type Options struct {
	// Salt keeps pushers from choosing the part that a manifest belongs to.
	Salt string
	// Need is called for each blob of each new manifest, with the size in bytes that the manifest
	// states. If it fails with ErrLost, the scan reports a problem and continues.
	Need func(ctx context.Context, d digest.Digest, size int64) error
	// Tokens calls f with the stored form of each token. If it is nil, tokens are left out.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
	// PartSize is the approximate number of entries in a part. Default: 200.
	PartSize int
}

// ErrLost means that the registry no longer has the content of a blob.
var ErrLost = errors.New("missing or damaged")

// ErrObjectLost is the kind of ErrLost for a blob that was only in the bucket.
var ErrObjectLost = fmt.Errorf("%w in the bucket", ErrLost)

// Catalog is the result of the last scan. It is not safe for concurrent use, except for Lines.
type Catalog struct {
	store *images.Store
	opt   Options

	repositories []*repository // ordered by name
	facts        map[*kinds.Kind][]Part
	hourlyDue    bool // the next Scan also reads pulls and findings
	problems     []images.Problem
}

// item is a manifest, a tag, or a fact.
type item struct {
	name string // the name in the repository's list of manifests or tags
	// stamp is a hash of the list entry. While the entry is unchanged, so is the record. A stamp of
	// 0 makes the next scan read the record again.
	stamp uint64
	// line is the encoded line. It is nil for a manifest, whose content is immutable and is read
	// again when its part is written.
	line []byte
	size int32 // the length of the line, or 0 if the item is left out of the catalog
	// place is a hash of the name. For a fact, it selects the part that holds the fact. For
	// manifests and tags, it determines the boundaries between parts.
	place uint32
	// changed is when a manifest was pushed or a tag was last changed, in Unix seconds. It comes
	// from the line, so that a restored registry has the same parts.
	changed int64
	// mirrored leaves a manifest from an upstream registry, and each of its tags, out of the
	// catalog.
	mirrored bool
	sum      [16]byte        // a hash of the line
	needs    []digest.Digest // the manifests that a tag or an index points to
	// times is set for a manifest, because its record may have other times when its part is
	// written.
	times *images.ManifestTimes
}

// New returns an empty Catalog.
func New(store *images.Store, opt Options) *Catalog {
	if opt.PartSize == 0 {
		opt.PartSize = 200
	}
	return &Catalog{store: store, opt: opt, facts: make(map[*kinds.Kind][]Part), hourlyDue: true}
}

// Scan brings the catalog up to date. Afterwards, the catalog contains every change that was
// acknowledged before the call, and the manifest of each of its tags. Mirrored content is left out.
//
// Three rare changes leave no trace in a repository's lists, so only a new Catalog finds them: an
// imported tag history, the pinning of an existing tag, and damage to an existing record.
func (c *Catalog) Scan(ctx context.Context) error {
	ctx = kv.AsOf(ctx, time.Now())
	list, err := c.store.DB().Records().List(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	names, _ := list.Names("", list.Len())
	summaries, err := c.store.Fingerprints(ctx, names)
	if err != nil {
		return err
	}
	c.problems = nil
	if list.Damaged() {
		c.problems = append(c.problems, images.Problem{Reason: "the list of repositories is damaged; run fsck --repair"})
	}
	repositories := make([]*repository, len(summaries))
	for i, s := range summaries {
		r := &repository{name: s.Name}
		if at, known := slices.BinarySearchFunc(c.repositories, r, func(a, b *repository) int { return strings.Compare(a.name, b.name) }); known {
			r = c.repositories[at]
		}
		repositories[i] = r
		if r.fingerprint != s.Fingerprint {
			if err := c.scanRepository(ctx, r); err != nil {
				return err
			}
		}
	}
	c.repositories = repositories
	return c.scanFacts(ctx, names)
}

// Problems returns the items that the last scan could not read.
func (c *Catalog) Problems() []images.Problem { return c.problems }

// setLine makes an item represent a line.
func (c *Catalog) setLine(it *item, repository string, l statefile.Line) (err error) {
	if it.line, err = l.Encode(); err != nil {
		return err
	}
	sum, place := sha256.Sum256(it.line), sha256.Sum256([]byte(c.opt.Salt+repository+":"+it.name))
	it.size = int32(len(it.line))
	it.sum = [16]byte(sum[:])
	it.place = binary.BigEndian.Uint32(place[:])
	return nil
}
