package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Loader fills a store from a backup. It writes the records and list entries that the original
// pushes left behind, with their original timestamps, because retention rules, garbage collection,
// and the scanner base their decisions on these timestamps.
//
// A Loader does not read the existing records, and writes in large unordered batches. Nothing else
// may therefore use the store until Flush has returned. Loading the same backup again completes an
// interrupted load. A Loader is safe for concurrent use.
type Loader struct {
	// Quotas selects the ledgers to fill, so that the first push need not read every image. No
	// limit is enforced. It may be nil, and must be set before the first call of Repository.
	Quotas *policy.Rules

	store *Store
	// sending is held while a batch is written, so that only one batch is in flight. Concurrent
	// batches would queue up in the storage, and could time out there on a slow machine.
	sending sync.Mutex
	// failed is the error of a batch that could not be written, and is guarded by sending. That
	// batch held the writes of other callers too, so every later call fails as well.
	failed error

	mu      sync.Mutex
	pending batch
	// blobs holds the blobs whose records were already queued. Its keys are digests, encoded by
	// db.PackDigest.
	blobs map[string]bool
}

// batch holds the writes that a Loader has not sent yet.
type batch struct {
	records []*format.Record
	lists   map[string][]format.ListEntry
	writes  int // the number of records and lists
	entries int // the number of entries in all lists
	bytes   int // the total size of the records' inline content
}

// A Loader sends its batch when the batch reaches one of these limits.
const (
	maxBatchWrites  = 1000
	maxBatchEntries = 2000
	maxBatchBytes   = 2 << 20
)

// maxBatchAttempts limits how often a batch is sent while the storage is unavailable.
const maxBatchAttempts = 5

// NewLoader returns a Loader. It does no I/O.
func (s *Store) NewLoader() *Loader { return &Loader{store: s, blobs: make(map[string]bool)} }

// SkipEarlierPurges marks the store's list of purges (db.PurgedList) as complete. Without the mark,
// Store.ListEarlierPurges would scan all records for purges by older releases, which did not
// maintain the list.
func (l *Loader) SkipEarlierPurges(ctx context.Context) error {
	return l.AddEntry(ctx, db.PurgedList, format.ListEntry{Type: format.ListFence, Timestamp: l.Timestamp(0)})
}

// Store returns the store that is being filled.
func (l *Loader) Store() *Store { return l.store }

// Timestamp converts a timestamp from a backup into the timestamp to write. It normally returns the
// original. It returns the current time if the original is 0, or if the original is in the future,
// because no later write could supersede a record with such a timestamp.
func (l *Loader) Timestamp(original format.Timestamp) format.Timestamp {
	if original == 0 || l.store.records.FromTheFuture(original) || l.store.records.Observe(original, "the backup") != nil {
		return l.store.records.Now()
	}
	return original
}

// AddRecord queues a record for writing. The record's timestamp must be a result of
// Loader.Timestamp.
func (l *Loader) AddRecord(ctx context.Context, rec *format.Record) error {
	return l.add(ctx, func(b *batch) { b.write(rec) })
}

// AddEntry queues an entry for appending to a list. The entry's timestamp must be a result of
// Loader.Timestamp.
func (l *Loader) AddEntry(ctx context.Context, list string, e format.ListEntry) error {
	return l.add(ctx, func(b *batch) { b.append(list, e) })
}

// AddPull records that a manifest was pulled at the given time, which must be a result of
// Loader.Timestamp.
func (l *Loader) AddPull(ctx context.Context, repository string, d digest.Digest, at format.Timestamp) error {
	return l.AddEntry(ctx, db.PulledList(repository), format.Add(db.PackDigest(d), at))
}

// AddDeletedTagName adds an entry to the repository's tag list that marks the tag as deleted. It
// writes no record for the tag.
func (l *Loader) AddDeletedTagName(ctx context.Context, repository, tag string) error {
	return l.AddEntry(ctx, db.TagsList(repository), format.Drop(tag, l.Timestamp(0)))
}

// Flush waits for any batch that is being written, and then writes all records and list entries
// that are still queued.
func (l *Loader) Flush(ctx context.Context) error {
	return l.sendIf(ctx, func(*batch) bool { return true })
}

// add calls f, with l.mu held, to add writes to the pending batch. If the batch is then full, add
// writes it to the storage.
func (l *Loader) add(ctx context.Context, f func(*batch)) error {
	l.mu.Lock()
	f(&l.pending)
	full := l.pending.isFull()
	l.mu.Unlock()
	if !full {
		return nil
	}
	return l.sendIf(ctx, (*batch).isFull)
}

// sendIf waits until the previous batch has been written. It then writes the pending batch, if
// condition returns true for that batch.
func (l *Loader) sendIf(ctx context.Context, condition func(*batch) bool) (err error) {
	l.sending.Lock()
	defer l.sending.Unlock()
	if l.failed != nil {
		return l.failed
	}
	var b batch
	l.mu.Lock()
	if condition(&l.pending) {
		b, l.pending = l.pending, b
	}
	l.mu.Unlock()
	appends := make([]store.Entries, 0, len(b.lists))
	for _, list := range slices.Sorted(maps.Keys(b.lists)) {
		entries := b.lists[list]
		slices.SortStableFunc(entries, func(a, b format.ListEntry) int { return cmp.Compare(b.Timestamp, a.Timestamp) }) // store.Entries needs the newest entry first.
		appends = append(appends, store.Entries{List: list, Entries: entries})
	}
	for range maxBatchAttempts {
		attempt, cancel := l.store.db.Detach(ctx)
		err = l.store.records.WriteAll(attempt, b.records, appends...)
		cancel()
		if !IsUnavailable(err) || ctx.Err() != nil {
			break
		}
	}
	l.failed = err
	return err
}

func (b *batch) isFull() bool {
	return b.writes >= maxBatchWrites || b.entries >= maxBatchEntries || b.bytes >= maxBatchBytes
}

func (b *batch) write(rec *format.Record) {
	b.records = append(b.records, rec)
	b.writes++
	b.bytes += len(rec.Inline)
}

func (b *batch) append(list string, entries ...format.ListEntry) {
	if b.lists == nil {
		b.lists = make(map[string][]format.ListEntry)
	}
	if b.lists[list] == nil {
		b.writes++
	}
	b.lists[list] = append(b.lists[list], entries...)
	b.entries += len(entries)
}

// RepositoryLoader loads the manifests and tags of one repository. It is safe for concurrent use.
type RepositoryLoader struct {
	*Loader
	name    string
	ledgers []string // the keys of the ledgers that count this repository

	// links holds the blobs that were already linked to this repository (see db.NewLink). Its keys
	// are digests, encoded by db.PackDigest. Loader.mu guards both links and catalogued.
	links      map[string]bool
	catalogued bool // the repository was already added to the catalog
}

// Repository prepares to load a repository. It fails with ErrNameInvalid if the name is not valid.
func (l *Loader) Repository(name string) (*RepositoryLoader, error) {
	r := &RepositoryLoader{Loader: l, name: name, links: make(map[string]bool)}
	for _, scope := range l.Quotas.Scopes(name) {
		r.ledgers = append(r.ledgers, db.LedgerList(&scope))
	}
	return r, CheckRepository(name)
}

// LoadedManifest is a manifest from a backup. RepositoryLoader.AddManifest stores only the manifest
// itself, and the records of the blobs that the field Evicted lists. The caller must store the
// manifest's children and all of its other blobs first.
type LoadedManifest struct {
	Digest   digest.Digest
	Content  []byte
	Document *db.Document
	ManifestTimes
	// Evicted maps each blob that stays in the bucket, instead of being copied to the disk, to the
	// object that holds its content.
	Evicted map[digest.Digest]*format.Evicted
	// If the manifest is an index, Absent lists those of its children that cannot be restored from
	// the backup.
	Absent []digest.Digest
}

// ParseLoaded verifies and parses the content of a manifest from a backup. It fails with
// ErrDigestInvalid, ErrDigestMismatch, or ErrManifestInvalid.
func (l *Loader) ParseLoaded(d digest.Digest, content []byte, mediaType string) (*LoadedManifest, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	if got := d.Algorithm().FromBytes(content); got != d {
		return nil, fmt.Errorf("%w: its content is %s", ErrDigestMismatch, got)
	}
	doc, err := l.store.db.ParseManifest(content, mediaType)
	return &LoadedManifest{Digest: d, Content: content, Document: doc, Evicted: make(map[digest.Digest]*format.Evicted)}, err
}

// AddManifest adds a manifest, and the records of its blobs that stay in the bucket (m.Evicted). If
// m.ManifestTimes is zero, the manifest counts as just pushed.
func (r *RepositoryLoader) AddManifest(ctx context.Context, m *LoadedManifest) error {
	p := &put{
		PutManifest: PutManifest{Content: m.Content, Digest: m.Digest, By: m.By},
		store:       r.store, repository: r.name, doc: m.Document, key: db.ManifestKey(r.name, m.Digest), absent: m.Absent[:min(len(m.Absent), maxAbsent)],
		firstPushed: m.FirstPushed,
	}
	ts := r.Timestamp(m.Version)
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: p.key}
	if !m.Pushed.IsZero() {
		rec.Mtime = r.Timestamp(timestampOf(orDefault(m.Renewed, m.Pushed)))
		p.adoptedAt = unlessEqual(m.Pushed, rec.Mtime.Time())
	}
	attrs, err := p.attributes()
	rec.Attrs = attrs
	if err := errors.Join(err, p.storeContent(ctx, rec, nil)); err != nil {
		return err
	}
	// A manifest in a ledger implies its blobs, so they must not be in a later batch.
	if err := r.countCopiedBlobs(ctx, m); err != nil {
		return err
	}
	now := r.store.records.Now()
	backref := format.Add(db.ManifestBackref(m.Digest), ts)
	// Also store the current time in the back-reference's Size field, where db.Announced reads it.
	// A blob counts as part of an unfinished push until it gets a back-reference that is newer than
	// the blob. The timestamp ts of the original push is too old for that, because the blobs were
	// only just copied from the backup.
	backref.Size = uint64(now)
	return r.add(ctx, func(b *batch) {
		b.write(rec)
		b.append(db.ManifestsList(r.name), p.manifestEntry(ts))
		if subject := m.Document.Subject; subject != "" {
			b.append(db.ReferrersList(r.name, subject), p.referrerEntry(ts))
			// Schedule a review of this referrer, which is garbage if its subject was purged. That
			// is the only way in which a loaded manifest can be garbage, so other manifests need no
			// review.
			review := r.store.db.ReviewEntries(now, db.Review{Kind: db.ReviewManifest, Repository: r.name, Digest: m.Digest})
			b.append(review.List, review.Entries...)
		}
		for _, ref := range m.Document.References {
			b.append(db.BackrefList(r.name, ref.Digest), backref)
			if e := m.Evicted[ref.Digest]; e != nil {
				r.addEvicted(b, ref.Digest, e, ts, m.By)
			}
		}
		item := db.QuotaItem{Kind: db.ItemManifest, Repository: r.name, Digest: m.Digest, Size: int64(len(m.Content))}
		r.count(b, item.PermanentEntry(ts))
		if !r.catalogued {
			r.catalogued = true
			b.append(db.CatalogList, format.Add(r.name, now))
		}
	})
}

// addEvicted adds an evicted blob to the batch b. It queues the blob's record and its link. A
// record that an earlier call has queued is not queued again.
func (r *RepositoryLoader) addEvicted(b *batch, d digest.Digest, e *format.Evicted, ts format.Timestamp, actor string) {
	name := db.PackDigest(d)
	if !r.blobs[name] {
		r.blobs[name] = true
		b.write(&format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.BlobKey(d), Evicted: e})
	}
	if !r.links[name] {
		r.links[name] = true
		b.write(db.NewLink(r.name, d, ts, actor))
		b.append(db.BlobBackrefList(d), format.Add(r.name, ts))
		item := db.QuotaItem{Kind: db.ItemBlob, Repository: r.name, Digest: d, Size: e.Size}
		r.count(b, item.PermanentEntry(ts))
	}
}

// countCopiedBlobs adds the blobs of m that the caller has stored to the ledgers.
func (r *RepositoryLoader) countCopiedBlobs(ctx context.Context, m *LoadedManifest) error {
	if len(r.ledgers) == 0 {
		return nil
	}
	for _, ref := range m.Document.References {
		if m.Evicted[ref.Digest] != nil || r.isLinked(ref.Digest) {
			continue
		}
		e, exists, err := r.store.db.BlobEntry(ctx, r.name, ref.Digest)
		if err != nil {
			return err
		}
		if !exists {
			continue
		}
		err = r.add(ctx, func(b *batch) {
			r.links[db.PackDigest(ref.Digest)] = true
			r.count(b, e)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *RepositoryLoader) isLinked(d digest.Digest) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.links[db.PackDigest(d)]
}

// count adds an entry to the ledgers of the repository.
func (r *RepositoryLoader) count(b *batch, e format.ListEntry) {
	for _, ledger := range r.ledgers {
		b.append(ledger, e)
	}
}

// AddTag adds a tag, or fails with ErrTagInvalid if its name is not valid. states holds the tag's
// current state, followed by its earlier states, newest first. If the current state has no digest,
// the tag is added as deleted. The callback must report whether a manifest was loaded.
//
// If times is zero, the tag counts as pushed now, so a tag that is added later counts as newer.
func (r *RepositoryLoader) AddTag(ctx context.Context, name string, states []TagChange, times TagTimes, exists func(digest.Digest) bool) error {
	if err := CheckTag(name); err != nil {
		return err
	}
	current := states[0]
	ts := r.Timestamp(times.Version)
	if times.Version == 0 {
		times.Listed = ts.Time()
		times.Pushed = ts.Time()
	}
	rec, err := (&db.Tag{Name: name}).RecordWithHistory(r.name, states, ts)
	if err != nil {
		return err
	}
	if times.Version != 0 {
		// Earlier versions did not save the time of a conversion, which readers take from Mtime.
		current = (&db.Tag{TagChange: current, Record: rec}).WithConversion(times.Pushed).TagChange
	}
	rec.Mtime = r.Timestamp(timestampOf(current.Arrived()))
	entry := entryWithTime(name, ts, orDefault(times.Listed, current.Set))
	if current.Digest == "" {
		rec.State = format.StateTombstone
		entry = format.Drop(name, ts)
	}
	// Also add back-references for the manifests that the tag pointed to earlier. Retention rules
	// follow them to find out how long a manifest has been untagged.
	backrefs := make(map[digest.Digest]format.ListEntry)
	for _, state := range slices.Backward(states) {
		if state.Digest != "" && exists(state.Digest) {
			backrefs[state.Digest] = format.Add(db.TagBackref(name), r.Timestamp(timestampOf(state.Set)))
		}
	}
	if e, ok := backrefs[current.Digest]; ok && !times.Pushed.IsZero() {
		backrefs[current.Digest] = entryWithTime(e.Name, max(e.Timestamp, r.Timestamp(timestampOf(times.Pushed))), times.Pushed)
	}
	return r.add(ctx, func(b *batch) {
		b.write(rec)
		b.append(db.TagsList(r.name), entry)
		if current.Digest != "" {
			item := db.QuotaItem{Kind: db.ItemTag, Repository: r.name, Tag: name}
			r.count(b, item.PermanentEntry(ts))
		}
		for d, e := range backrefs {
			b.append(db.BackrefList(r.name, d), e)
		}
	})
}

// entryWithTime returns a list entry with the timestamp ts. The entry's value records when the tag
// was set, in the form that db.TagSet reads.
func entryWithTime(name string, ts format.Timestamp, set time.Time) format.ListEntry {
	e := format.Add(name, ts)
	e.Value = db.TagEntryValue(unlessEqual(set, ts.Time()))
	return e
}

// timestampOf is the inverse of format.Timestamp.Time. It returns 0 for a time before 1970.
func timestampOf(t time.Time) format.Timestamp {
	if t.Unix() < 0 {
		return 0
	}
	return format.Timestamp(t.UnixNano())
}
