package db

import (
	"context"
	"fmt"
	"hash/maphash"
	"math"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Tally is the usage of a quota: the total size in bytes, and the number of tags.
type Tally struct{ Bytes, Tags int64 }

// Ledgers keeps running totals of ledgers, so that a query costs only as much as the entries that
// were appended since the last one. It is safe for concurrent use.
type Ledgers struct {
	records *store.Records
	cache   *store.Journals
}

// NewLedgers returns an empty cache. If selected is not nil, only the items of the selected
// repositories count. Its answer for a repository must never change.
func NewLedgers(records *store.Records, selected func(repository string) bool) *Ledgers {
	return &Ledgers{records, store.NewListSummaries(records, func(string) store.ListSummary { return newTotals(selected) })}
}

// Used returns the current total of a ledger, without claims.
func (l *Ledgers) Used(ctx context.Context, list string) (used Tally, err error) {
	_, err = l.read(ctx, list, func(t *totals) { used = t.used })
	return used, err
}

// read applies all entries that any registry has appended before the call, and then calls f. The
// result gives further access to the totals, without I/O.
func (l *Ledgers) read(ctx context.Context, list string, f func(*totals)) (*cachedLedger, error) {
	ledger := l.cache.Get(list)
	return ledger, l.refresh(ctx, ledger, f)
}

// cachedLedger holds the totals of a ledger. It stays usable after the cache has evicted it.
type cachedLedger = store.Journal

// refresh is like read, for totals that the caller already has.
func (l *Ledgers) refresh(ctx context.Context, ledger *cachedLedger, f func(*totals)) error {
	var newest format.Timestamp
	err := store.Read(ctx, ledger, func(t *totals) {
		newest = t.newest
		f(t)
	})
	if err != nil {
		return fmt.Errorf("list %s: %w", ledger.Key(), err)
	}
	_ = l.records.Observe(newest, ledger.Key()) // a timestamp in the future must not fail a read
	return nil
}

// eachCurrent calls f with each entry that is present in a ledger, until f fails.
func (l *Ledgers) eachCurrent(ctx context.Context, list string, f func(format.ListEntry) error) error {
	ledger, err := l.read(ctx, list, func(*totals) {})
	if err != nil {
		return err
	}
	seen := make(map[nameHash]struct{})
	return l.records.ScanList(ctx, list, func(e format.ListEntry) error {
		var isCurrent bool
		store.View(ledger, func(t *totals) { isCurrent = t.IsCurrent(&e) })
		if _, isDuplicate := seen[hashName(e.Name)]; isDuplicate || !isCurrent {
			return nil
		}
		seen[hashName(e.Name)] = struct{}{}
		return f(e)
	})
}

// nameHash stands for a name in memory. The seed is random, so clients cannot craft collisions.
// Among a million names, the chance of any collision is 1 in 37 million.
type nameHash uint64

var nameSeed = maphash.MakeSeed()

func hashName(name string) nameHash { return nameHash(maphash.String(nameSeed, name)) }

// entryVersion is the newest entry of a name.
type entryVersion struct {
	timestamp format.Timestamp
	size      uint64 // droppedSize for a tombstone
}

// droppedSize is the largest size, because a tombstone wins a tie (see format.ListEntry.Wins).
const droppedSize = math.MaxUint64

func versionOf(e *format.ListEntry) entryVersion {
	if e.Dropped() {
		return entryVersion{e.Timestamp, droppedSize}
	}
	return entryVersion{e.Timestamp, e.Size}
}

func (v entryVersion) wins(old entryVersion) bool {
	return v.timestamp > old.timestamp || v.timestamp == old.timestamp && v.size > old.size
}

// maxRecentBlobs limits totals.recentBlobs.
const maxRecentBlobs = 1024

// totals is the store.ListSummary of a ledger. Its large maps hold no pointers, so that the garbage
// collector need not scan them.
type totals struct {
	selected func(repository string) bool

	used     Tally                     // without claims
	versions map[nameHash]entryVersion // by the name of the entry, without claims
	// Of the permanent entries with one CountKey, only the largest counts. largest holds its size,
	// and others holds the sorted sizes of the remaining entries, if there are any.
	largest     map[nameHash]int64
	others      map[nameHash][]int64
	claims      claimSet
	recentBlobs []format.ListEntry // the latest entries of blobs, which may be superseded

	names, nameBytes int // the number and length of the permanent entries that count
	newest           format.Timestamp
	fence            format.Timestamp // of the newest fence, or 0
	// verified is shared with the earlier totals of the ledger, unless it has lost entries since.
	verified *verification
}

func newTotals(selected func(repository string) bool) *totals {
	return &totals{
		selected: selected,
		versions: make(map[nameHash]entryVersion),
		largest:  make(map[nameHash]int64),
		others:   make(map[nameHash][]int64),
		claims:   newClaimSet(),
		verified: new(verification),
	}
}

// Add implements store.Summary.
func (t *totals) Add(part []byte) (used int, last []byte, damaged bool) {
	used, damaged = format.EachListEntry(part, func(e format.ListEntry, frame []byte) {
		t.apply(&e)
		last = frame
	})
	return used, last, damaged
}

// Size implements store.Summary. It leaves out tombstones, so that the finished claims of a ledger
// trigger its compaction.
func (t *totals) Size() (names, bytes int) { return t.names, t.nameBytes }

// Succeed implements store.Successor. A verification outlasts a compaction, but not a loss.
func (t *totals) Succeed(previous store.Summary) {
	old := previous.(*totals)
	if t.fence < old.fence {
		return
	}
	for name, version := range old.versions {
		if version.size != droppedSize && version.wins(t.versions[name]) {
			return
		}
	}
	t.verified = old.verified
}

func (t *totals) apply(e *format.ListEntry) {
	if e.Type == format.ListName {
		return
	}
	t.newest = max(t.newest, e.Timestamp)
	switch {
	case e.Type == format.ListFence:
		t.fence = max(t.fence, e.Timestamp)
	case isClaim(e.Name):
		t.claims.apply(e)
	default:
		t.applyPermanent(e)
	}
}

func (t *totals) applyPermanent(e *format.ListEntry) {
	name := hashName(e.Name)
	old, known := t.versions[name]
	if known && !versionOf(e).wins(old) {
		return
	}
	t.versions[name] = versionOf(e)
	if !t.isRelevant(e.Name) {
		return
	}
	if known && old.size != droppedSize {
		t.remove(e.Name, int64(old.size))
	}
	if !e.Dropped() {
		t.insert(e)
	}
}

func (t *totals) isRelevant(name string) bool {
	if name == "" || name[0] == LedgerRepositoryPrefix {
		return false
	}
	if t.selected == nil {
		return true
	}
	item, _, _ := ParseItem(name)
	return t.selected(item.Repository)
}

func (t *totals) insert(e *format.ListEntry) {
	t.names++
	t.nameBytes += len(e.Name)
	t.changeSizes(CountKey(e.Name), func(sizes []int64) []int64 {
		i, _ := slices.BinarySearch(sizes, int64(e.Size))
		return slices.Insert(sizes, i, int64(e.Size))
	})
	if itemKind(e.Name[0]) == ItemBlob {
		t.recentBlobs = append(t.recentBlobs, *e)
		t.recentBlobs = t.recentBlobs[max(len(t.recentBlobs)-maxRecentBlobs, 0):]
	}
}

func (t *totals) remove(name string, size int64) {
	t.names--
	t.nameBytes -= len(name)
	t.changeSizes(CountKey(name), func(sizes []int64) []int64 {
		if i, found := slices.BinarySearch(sizes, size); found {
			return slices.Delete(sizes, i, i+1)
		}
		return sizes
	})
}

// changeSizes changes the sizes of a CountKey, and updates the total.
func (t *totals) changeSizes(key string, change func([]int64) []int64) {
	hash := hashName(key)
	before := t.counted(key)
	sizes := t.others[hash]
	if size, ok := t.largest[hash]; ok {
		sizes = append(sizes, size)
	}
	sizes = change(sizes)
	delete(t.largest, hash)
	delete(t.others, hash)
	last := len(sizes) - 1
	if last >= 0 {
		t.largest[hash] = sizes[last]
	}
	if last > 0 {
		t.others[hash] = sizes[:last]
	}
	after := t.counted(key)
	t.used.Bytes += after.Bytes - before.Bytes
	t.used.Tags += after.Tags - before.Tags
}

// counted returns how much the permanent entries with a CountKey count.
func (t *totals) counted(key string) Tally {
	if size, ok := t.largest[hashName(key)]; ok {
		return usageOf(key, size)
	}
	return Tally{}
}

// usageOf returns how much an item counts, given its CountKey.
func usageOf(key string, size int64) Tally {
	usage := Tally{Bytes: size}
	if itemKind(key[0]) == ItemTag {
		usage.Tags = 1
	}
	return usage
}

// with returns what the total would be with further items, given as sizes by CountKey.
func (t *totals) with(items map[string]int64) Tally {
	sum := t.used
	for key, size := range items {
		counted := t.counted(key)
		wanted := usageOf(key, size)
		sum.Bytes += max(wanted.Bytes-counted.Bytes, 0)
		sum.Tags += wanted.Tags - counted.Tags
	}
	return sum
}

// withClaims returns the total, including the open claims whose entry names are selected.
func (t *totals) withClaims(selected func(name string) bool) Tally {
	claimed := make(map[string]int64, len(t.claims.open))
	for name, e := range t.claims.open {
		if selected(name) && t.isRelevant(name) {
			key := CountKey(name)
			claimed[key] = max(claimed[key], int64(e.Size))
		}
	}
	return t.with(claimed)
}

// has reports whether the ledger has a permanent entry for the item.
func (t *totals) has(item *QuotaItem) bool {
	version, known := t.versions[hashName(item.Entry())]
	return known && version.size != droppedSize
}

// IsCurrent implements store.ListSummary.
func (t *totals) IsCurrent(e *format.ListEntry) bool {
	switch {
	case e.Type == format.ListFence:
		return e.Timestamp == t.fence
	case isClaim(e.Name):
		return t.claims.isCurrent(e)
	}
	return t.versions[hashName(e.Name)] == versionOf(e)
}
