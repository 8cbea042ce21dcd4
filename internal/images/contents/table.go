// Package contents keeps an in-memory table of everything that the backup in a bucket saves.
//
// The table has an item for each manifest and tag. Facts are the other backed-up data, such as
// tokens and pull times. Each item or fact is saved as one line of JSON (statefile.Line). The lines
// are divided into parts, each of which the backup stores as one object. A scan brings the table up
// to date. After the first scan, it reads only the images that have changed.
//
// The table keeps a hash of each item's line, and rebuilds the line when its part is written: a tag
// from the item's fields, and a manifest from its immutable content in the store. Clients therefore
// cannot delay a snapshot by moving tags.
package contents

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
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
	// reports a problem and continues. The calls can be concurrent.
	Need func(ctx context.Context, d digest.Digest, size int64) error
	// Tokens lists the access tokens to back up, by calling f with the stored form of each token.
	// If Tokens is nil, the backup contains no tokens.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
	// Saved reads the last snapshot, which stands in for damaged lists and records. It may be nil.
	Saved kinds.ReadSaved
	// PartSize is the approximate number of entries, such as manifests and tags, that the backup
	// stores in one object (a Part). Default: 200.
	PartSize int
	// Sequential makes the table read one batch at a time, in a reproducible order.
	Sequential bool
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

	batches *semaphore.Weighted // limits the concurrent batches of all repositories

	mu           sync.Mutex // serializes the changes that the goroutines of a scan, and calls of Lines, make
	repositories map[string]*repository
	byAge        ageOrder
	facts        map[*kinds.Kind][]*Part
	lists        map[*kinds.Kind]map[string]factList // by repository
	hourlyDue    bool                                // the next Scan also reads pull times and vulnerability findings
	scanned      format.Timestamp                    // the result of scans.Store.LastChange when the findings were last read
	problems     []images.Problem
	saved        *kinds.Saved             // kept only while there are problems
	gaps         map[*kinds.Kind][]string // the damaged lists from which the facts were read
	lastGood     lastGood
	loss         time.Time // when the pending loss was found, or zero
	rereadShare  int       // how many items each scan reads again; 0 unless a Reread is in progress
}

// New returns an empty Table.
func New(registry *images.Store, opt Options) *Table {
	if opt.PartSize == 0 {
		opt.PartSize = 200
	}
	return &Table{
		store: registry, opt: opt, batches: semaphore.NewWeighted(parallelBatches), hourlyDue: true,
		facts: make(map[*kinds.Kind][]*Part), lists: make(map[*kinds.Kind]map[string]factList), gaps: make(map[*kinds.Kind][]string),
	}
}

// Scan brings the table up to date. Afterwards, the table contains every change that was
// acknowledged before the call. For each tag, it also contains the manifest that the tag points to.
// Mirrored content is left out.
//
// Scan detects changes through the repositories' lists of tags and manifests. Three rare changes do
// not modify these lists, so only a new Table or Reread finds them: the import of a tag's history,
// an immutability rule that fixes an existing tag, and damage to an existing record.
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
	summaries, err := c.store.LocalFingerprints(ctx, names)
	if err != nil {
		return err
	}
	if list.Damaged() {
		c.problems = append(c.problems, images.DamagedList(db.CatalogList))
	}
	defer c.byAge.update(c.opt.PartSize)
	changed := c.setRepositories(summaries)
	if err := c.scanRepositories(ctx, changed); err != nil {
		return err
	}
	for _, r := range changed {
		c.problems = append(c.problems, r.problems...)
	}
	return c.scanFacts(ctx, names)
}

// setRepositories adds and removes repositories, and returns those that must be scanned.
func (c *Table) setRepositories(summaries []images.RepositorySummary) (changed []*repository) {
	previous := c.repositories
	c.repositories = make(map[string]*repository, len(summaries))
	for _, s := range summaries {
		r := previous[s.Name]
		if r == nil {
			r = &repository{name: s.Name}
		}
		delete(previous, s.Name)
		c.repositories[s.Name] = r
		if r.scanned.fingerprint != s.Fingerprint {
			changed = append(changed, r)
		}
	}
	for _, removed := range previous {
		for _, it := range removed.items() {
			c.byAge.include(it, false)
		}
	}
	return changed
}

// scanRepositories repeats the scans that need newly loaded lines of damaged items.
func (c *Table) scanRepositories(ctx context.Context, repositories []*repository) error {
	c.lastGood.requested = make(map[string]bool)
	for {
		err := c.each(ctx, len(repositories), parallelBatches, func(ctx context.Context, i int) error {
			return c.scanRepository(ctx, repositories[i])
		})
		if err != nil {
			return err
		}
		hasLoaded, err := c.lastGood.load(ctx, c.opt.Saved)
		if err != nil {
			return err
		}
		if !hasLoaded {
			return nil
		}
		repositories = slices.DeleteFunc(slices.Clone(repositories), func(r *repository) bool { return len(r.problems) == 0 })
	}
}

// Problems returns the items that the last scan could not read.
func (c *Table) Problems() []images.Problem { return c.problems }
