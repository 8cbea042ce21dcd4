// Package contents keeps an in-memory table of everything that the backup in a bucket saves.
//
// The table has an item for each manifest, tag, and fact. Facts are the other backed-up data, such
// as tokens and pull times. Each item is saved as one line of JSON (statefile.Line). The items are
// divided into parts, each of which the backup stores as one object. A scan brings the table up to
// date. After the first scan, it reads only the images that have changed.
package contents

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
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Options configure a Table.
type Options struct {
	// Salt is mixed into the hashes that assign entries to parts, so that a client cannot choose
	// names that all fall into one part.
	Salt string
	// Need tells the backup which blobs it must save. A scan calls it for each blob of each new
	// manifest, with the size in bytes that the manifest states. If it fails with ErrLost, the scan
	// reports a problem and continues.
	Need func(ctx context.Context, d digest.Digest, size int64) error
	// Tokens lists the access tokens to back up, by calling f with the stored form of each token.
	// If Tokens is nil, the backup contains no tokens.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
	// Saved reads the last snapshot, which fills the gaps of damaged lists. It may be nil.
	Saved kinds.ReadSaved
	// PartSize is the approximate number of entries, such as manifests and tags, that the backup
	// stores in one object (a Part). Default: 200.
	PartSize int
}

// ErrLost means that the registry no longer has the content of a blob.
var ErrLost = errors.New("missing or damaged")

// ErrObjectLost wraps ErrLost, and means that the lost blob was stored only in the bucket.
var ErrObjectLost = fmt.Errorf("%w in the bucket", ErrLost)

// Table holds the manifests, tags, and other data that the last Scan has found in the registry.
// It is not safe for concurrent use, except for Lines.
type Table struct {
	store *images.Store
	opt   Options

	repositories []*repository // ordered by name
	byAge        ageOrder
	facts        map[*kinds.Kind][]Part
	hourlyDue    bool             // the next Scan also reads pull times and vulnerability findings
	scanned      format.Timestamp // the result of scans.Store.LastChange when the findings were last read
	problems     []images.Problem
	saved        *kinds.Saved             // kept only while there are problems
	gaps         map[*kinds.Kind][]string // the damaged lists from which the facts were read
	rereadShare  int                      // how many items each scan reads again; 0 unless a Reread is in progress
}

// item is the in-memory form of one line of the backup. It describes a manifest, a tag, or a piece
// of other data, such as a token.
type item struct {
	name string // the name of the item's entry in the repository's list of manifests or tags
	// stamp is a hash of the item's entry in the repository's list of manifests or tags. If that
	// entry has not changed, the item's record has not changed either, so a scan need not read it.
	// A stamp of 0 makes the next scan read the record again.
	stamp uint64
	// line is the item's line in the backup, encoded as JSON. It is nil for a manifest, to save
	// memory. A manifest's content never changes, so it can be read again when the line is needed.
	line []byte
	size int32 // the length of the line, or 0 if the item is left out of the table
	// place is a salted hash of the item's name, which is used to divide the table into parts
	// (the objects of the backup). For a manifest or tag, it determines whether a part ends after
	// the item (see divideByAge). For other data, it selects the part that holds the item (see
	// divide).
	place uint32
	// changed is when a manifest was pushed or a tag was last changed, in Unix seconds. Items are
	// sorted by this time before they are divided into parts. The time is itself backed up, so a
	// restored registry arrives at the same parts as the original.
	changed int64
	// mirrored is set for a manifest that was fetched from an upstream registry, and for the tags
	// of such a manifest. These items are not backed up.
	mirrored     bool
	awaitsReread bool     // the item was read before the last Table.Reread
	ordering     uint32   // the number of the last ageOrder.update that included the item
	sum          [16]byte // a hash of the encoded line
	needs        []string // the names of the manifests that a tag or an index points to
	// times holds a manifest's timestamps as of the scan, and is nil for other items. When a part
	// is written, each manifest's line is rebuilt, and must be the same as during the scan. The
	// rebuild uses these saved timestamps, because those in the record may have changed since.
	times *images.ManifestTimes
}

// New returns an empty Table.
func New(store *images.Store, opt Options) *Table {
	if opt.PartSize == 0 {
		opt.PartSize = 200
	}
	return &Table{store: store, opt: opt, facts: make(map[*kinds.Kind][]Part), gaps: make(map[*kinds.Kind][]string), hourlyDue: true}
}

// Scan brings the table up to date. Afterwards, the table contains every change that was
// acknowledged before the call. For each tag, it also contains the manifest that the tag points to.
// Mirrored content is left out.
//
// Scan detects changes through the repositories' lists of tags and manifests. Three rare changes do
// not modify these lists, so only a new Table or Reread finds them: the import of a tag's history,
// the pinning of an existing tag by an immutability rule, and damage to an existing record.
func (c *Table) Scan(ctx context.Context) error {
	if c.IsRereading() {
		c.invalidateShare()
	}
	if len(c.problems) == 0 {
		c.saved = kinds.NewSaved(c.opt.Saved)
	}
	c.problems = nil
	if err := c.checkLoss(ctx); err != nil {
		return err
	}
	ctx = c.newGaps().Tolerate(kv.AsOf(ctx, time.Now()))
	list, err := c.store.DB().Records().List(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	names, _ := list.Names("", list.Len())
	summaries, err := c.store.Fingerprints(ctx, names)
	if err != nil {
		return err
	}
	if list.Damaged() {
		c.problems = append(c.problems, images.DamagedList(db.CatalogList))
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
func (c *Table) Problems() []images.Problem { return c.problems }

// setLine encodes l as JSON, and stores the result in the item's field line. It also computes the
// fields size, sum, and place.
func (c *Table) setLine(it *item, repository string, l statefile.Line) (err error) {
	if it.line, err = l.Encode(); err != nil {
		return err
	}
	sum, place := sha256.Sum256(it.line), sha256.Sum256([]byte(c.opt.Salt+repository+":"+it.name))
	it.size = int32(len(it.line))
	it.sum = [16]byte(sum[:])
	it.place = binary.BigEndian.Uint32(place[:])
	return nil
}
