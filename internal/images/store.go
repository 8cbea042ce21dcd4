package images

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// These types are defined in package db, so that packages gc and integrity can share them.
type (
	// Options configure a Store. The zero value of each field selects its default.
	Options = db.Options
	// Validation configures which references of a pushed manifest may be missing.
	Validation = db.Validation
	// Platform is an operating system and an architecture, as in an index.
	Platform = db.Platform
	// Manifest is a manifest or an index as it was pushed.
	Manifest = db.Manifest
	// Tag is the state of a tag and its history.
	Tag = db.Tag
	// TagChange is one entry in a tag's history: the tag was set to Digest, or was deleted if
	// Digest is "".
	TagChange = db.TagChange
	// PolicyError means that a policy forbids a request.
	PolicyError = db.PolicyError
)

// Store stores the contents of a registry. It is safe for concurrent use. Any number of Stores, in
// any number of processes, may use the same groups.
type Store struct {
	db      *db.DB
	opt     *Options
	records *store.Records
	watcher func(context.Context, Change) // called after each change; nil unless Watch has set it

	intentWatcher func(context.Context, Change) (end func()) // nil unless WatchIntents has set it

	bucket Bucket // holds the content of evicted blobs; nil unless SetBucket has set it

	originKnown atomic.Bool
	legacy      atomic.Pointer[LegacyUpstream]
	pulls       pulls
	targets     directCache[digest.Digest] // caches the manifest that each tag last pointed to, by db.TagKey
	links       directCache[bool]          // caches which repositories were seen to have which blobs, by db.LinkKey
	// catalogued caches the manifests that this process has stored, as a map from the key of a
	// manifest's record to its timestamp. A repeated push that finds the same timestamp in the
	// storage can skip steps, such as adding the repository to the catalog. The repository must
	// still be there, because only an empty repository leaves the catalog.
	catalogued directCache[format.Timestamp]
	// catalogEntries caches, by repository, the timestamp of a catalog entry that is known to be in
	// a majority of the groups.
	catalogEntries directCache[format.Timestamp]

	fingerprinter, localFingerprinter *Fingerprinter

	inventories *inventoryCache
	teamRules   teamRules
	denylist    denylistWatch
	builds      memo.Cache[digest.Digest, *denylist.Fingerprints] // by the digest of the configuration
}

// New returns a Store on top of records, which must stay open while the Store is in use. It does no
// I/O.
func New(records *store.Records, opt Options) (*Store, error) {
	d, err := db.New(records, opt)
	if err != nil {
		return nil, err
	}
	s := &Store{db: d, opt: d.Options(), records: records}
	s.pulls.writer = ctxlock.New()
	s.teamRules.reading = ctxlock.New()
	s.denylist.reading = ctxlock.New()
	s.fingerprinter = s.NewFingerprinter()
	s.localFingerprinter = s.newLocalFingerprinter()
	s.builds.Capacity = int(memory.Scale(buildsMemory))
	s.inventories = newInventoryCache(memory.Scale(inventoryMemory))
	return s, nil
}

// DB returns the underlying database. Only the subpackages of images, and tests, may call it, as
// internal/repotest enforces. Any other package must use the methods of Store.
func (s *Store) DB() *db.DB { return s.db }

// Records returns the storage, for packages that keep records of their own beside the images.
func (s *Store) Records() *store.Records { return s.records }

// Now returns the time according to Options.Now.
func (s *Store) Now() time.Time { return s.opt.Now() }

// Logger returns Options.Logger, which is never nil.
func (s *Store) Logger() *slog.Logger { return s.opt.Logger }

// Tasks returns the task.Runner to which background tasks report their successes and failures.
func (s *Store) Tasks() *task.Runner { return s.records.Tasks() }

// Rules returns the current policies.
func (s *Store) Rules() *policy.Rules { return s.db.Rules() }

// Admit applies Options.Admit. Imports and undeletes call it before their first write.
func (s *Store) Admit(repository string) error {
	if s.opt.Admit == nil {
		return nil
	}
	return s.opt.Admit(repository)
}

// PreloadLedgers counts the usage of large quotas until ctx ends; see db.DB.PreloadLedgers.
func (s *Store) PreloadLedgers(ctx context.Context, mayWrite func() bool) {
	s.db.PreloadLedgers(ctx, mayWrite)
}

// LengthProblems reports the lists that will soon be too long to compact or repair.
func (s *Store) LengthProblems(ctx context.Context) ([]problem.Problem, error) {
	return s.db.LengthProblems(ctx)
}

// SetRules replaces the policies for subsequent operations. Registries on the same storage should
// have the same rules: each registry enforces only its own rules.
func (s *Store) SetRules(rules *policy.Rules) { s.db.SetRules(rules) }

// Immutable reports whether a rule makes a tag immutable.
func (s *Store) Immutable(repository, tag string) bool {
	return s.db.Rules().ImmutableTag(repository, tag) != nil
}

// Check returns an error unless a majority of the groups answers.
func (s *Store) Check(ctx context.Context) error { return s.records.Check(ctx) }

// ordersBatches reports whether consecutive writes can share a batch.
func (s *Store) ordersBatches() bool { return s.records.Groups().Properties.OrderedBatches }
