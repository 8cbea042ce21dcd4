package db

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// A ledger lists the items (blobs, manifests, and tags) that count towards a quota, with their
// sizes. A request that adds an item first appends a claim with a unique name. It then reads the
// ledger, and proceeds only if the total is within the quota. Concurrent requests cannot exceed the
// quota together, because the last one to read sees all their claims.
//
// Once the item exists, a permanent entry replaces the claim. The entry has the same timestamp as
// the item's record. If the item was deleted and pushed again, a delayed removal of the old entry
// therefore does not affect the new entry.
//
// A crash can make a ledger overcount, but never undercount. The ledger is therefore reconciled
// with the records before a request is refused. Pushes without the quota bypass the ledger, which
// OpenLedger corrects.

// QuotaItem is a blob, manifest, or tag that counts towards a quota.
type QuotaItem struct {
	Kind       itemKind
	Repository string
	Digest     digest.Digest // set for a blob or a manifest
	Tag        string
	Size       int64
}

type itemKind byte

const (
	ItemBlob     itemKind = 'b'
	ItemManifest itemKind = 'm'
	ItemTag      itemKind = 't'
)

// ClaimSeparator is used in the ledger entry of a Claim. It separates the name of the blob,
// manifest, or tag from the ID of the claim.
const ClaimSeparator = "\x00"

// Entry returns the name under which a quota ledger lists this blob, manifest, or tag. For a blob
// or manifest, the digest comes before the repository, so that the entries of the same blob in
// several repositories sort next to each other.
func (i *QuotaItem) Entry() string {
	name := []byte{byte(i.Kind)}
	if i.Kind == ItemTag {
		return string(append(append(append(name, i.Repository...), ':'), i.Tag...))
	}
	d := PackDigest(i.Digest)
	name = binary.AppendUvarint(name, uint64(len(d)))
	return string(append(append(name, d...), i.Repository...))
}

// PermanentEntry returns the ledger entry for an item whose record has the timestamp ts.
func (i *QuotaItem) PermanentEntry(ts format.Timestamp) format.ListEntry {
	e := format.Add(i.Entry(), ts)
	e.Size = uint64(i.Size)
	return e
}

// CountKey returns the part of a ledger entry's name that identifies the blob, manifest, or tag. It
// omits the ID of a claim and, for a blob or manifest, the repository. Entries with the same key
// count only once towards a quota.
func CountKey(name string) string {
	if name == "" || itemKind(name[0]) == ItemTag {
		name, _, _ = strings.Cut(name, ClaimSeparator)
		return name
	}
	size, n := binary.Uvarint([]byte(name[1:min(len(name), 4)]))
	return name[:min(len(name), 1+max(n, 0)+int(min(size, 256)))]
}

// ParseItem parses the name of a quota ledger entry, and returns the blob, manifest, or tag that
// the entry counts. If the entry is only a Claim, ParseItem also returns the claim's ID. For any
// other entry, that ID is "".
func ParseItem(name string) (i QuotaItem, claim string, ok bool) {
	if name == "" {
		return i, "", false
	}
	i.Kind = itemKind(name[0])
	switch i.Kind {
	case ItemTag:
		rest, id, _ := strings.Cut(name[1:], ClaimSeparator)
		i.Repository, i.Tag, ok = strings.Cut(rest, ":")
		return i, id, ok
	case ItemBlob, ItemManifest:
		key := CountKey(name)
		_, n := binary.Uvarint([]byte(name[1:min(len(name), 4)]))
		if n <= 0 || len(key) < 1+n {
			return i, "", false
		}
		d, err := UnpackDigest(key[1+n:])
		i.Digest = d
		i.Repository, claim, _ = strings.Cut(name[len(key):], ClaimSeparator)
		return i, claim, err == nil
	}
	return i, "", false
}

// LedgerList returns the key of the ledger for the quotas of a scope. A scope is one repository, or
// all repositories below a prefix.
func LedgerList(s *policy.Scope) string {
	return "ledger:" + s.String()
}

// ClaimID returns the ID of the Claim in the name of a ledger entry, or "" if the entry is not a
// claim.
func ClaimID(name string) string {
	_, id, _ := strings.Cut(name[min(len(name), len(CountKey(name))):], ClaimSeparator)
	if itemKind(name[0]) == ItemTag {
		_, id, _ = strings.Cut(name, ClaimSeparator)
	}
	return id
}

// Claim is a reservation of quota for blobs, manifests, or tags that are about to be written. It is
// recorded in the ledger of each quota scope that covers their repository. A nil Claim is valid,
// and means that the repository has no quota.
type Claim struct {
	db     *DB
	scopes []policy.Scope
	Items  []QuotaItem
	id     string
	ts     format.Timestamp
	undo   bool // see ClaimForUndo
}

const (
	// claimTries is the number of attempts to reserve quota. Retrying helps when concurrent pushes
	// have reserved the remaining quota, but are then refused themselves and release it.
	claimTries = 6
	// withdrawTimeout is how long a request may exceed its deadline to release its claim.
	withdrawTimeout = 5 * time.Second
	// ClaimTTL is how long a claim keeps its quota reserved if the blob, manifest, or tag has not
	// been written. The time is long because the storage may execute a delayed write up to an hour
	// after it was sent.
	ClaimTTL = 2 * timescale.Hour
)

// Claim reserves quota for blobs, manifests, or tags that are about to be written to a repository.
// It fails with *PolicyError if that would exceed a quota. The caller must later call Confirm or
// Withdraw on the result. If the repository has no quota, the result is nil, and both methods do
// nothing.
func (db *DB) Claim(ctx context.Context, repository string, items ...QuotaItem) (*Claim, error) {
	return db.claim(ctx, repository, items, false)
}

// ClaimForUndo is like Claim, for an undelete. If all blobs among the items already count, no limit
// on bytes refuses it, so that a deletion can be undone even above a quota.
func (db *DB) ClaimForUndo(ctx context.Context, repository string, items ...QuotaItem) (*Claim, error) {
	return db.claim(ctx, repository, items, true)
}

func (db *DB) claim(ctx context.Context, repository string, items []QuotaItem, undo bool) (*Claim, error) {
	scopes := db.Rules().Scopes(repository)
	if len(scopes) == 0 {
		return nil, nil
	}
	var refused *refusal
	for try := range claimTries {
		c := &Claim{db: db, scopes: scopes, Items: items, id: strconv.FormatUint(rand.Uint64(), 36), ts: db.records.Now(), undo: undo}
		err := c.reserve(ctx, try)
		if err == nil {
			return c, nil
		}
		if err := c.withdrawDetached(ctx); err != nil {
			return nil, err
		}
		if errors.Is(err, errUnverified) && try < claimTries-1 {
			continue
		}
		if !errors.As(err, &refused) {
			return nil, err
		}
		if refused.definitive {
			break
		}
		if err := sleep.For(ctx, rand.N(10*time.Millisecond<<try)); err != nil {
			return nil, err
		}
	}
	return nil, db.quotaError(ctx, refused)
}

// Counts reports, without I/O, whether all ledgers of an item are known to count the version of its
// record that has the timestamp ts. That version needs no Claim.
func (db *DB) Counts(item QuotaItem, ts format.Timestamp) bool {
	counts := true
	for _, scope := range db.Rules().Scopes(item.Repository) {
		e := item.PermanentEntry(ts)
		store.View(db.ledgers.cache.Get(LedgerList(&scope)), func(t *totals) { counts = counts && t.IsCurrent(&e) })
	}
	return counts
}

// reserve appends the claim to the ledger of each quota scope, and then checks that scope's quotas.
// It returns a *refusal if a quota is exceeded. try is the number of earlier attempts.
func (c *Claim) reserve(ctx context.Context, try int) error {
	s := c.db
	for i := range c.scopes {
		scope := &c.scopes[i]
		ledger, err := s.openLedger(ctx, scope)
		if err != nil {
			return err
		}
		entries := make([]format.ListEntry, 0, len(c.Items))
		for _, t := range c.Items {
			e := format.Add(t.Entry()+ClaimSeparator+c.id, c.ts)
			e.Size = uint64(t.Size)
			entries = append(entries, e)
		}
		if err := s.records.Append(ctx, LedgerList(scope), entries...); err != nil {
			return err
		}
		refused, err := c.checkQuota(ctx, scope, ledger)
		if err == nil && refused != nil && (try == 0 && refused.definitive || try == claimTries-1) {
			// Before refusing the push, check the ledger against the records. The ledger may still
			// count removed blobs, manifests, and tags, or the reservations of processes that were
			// killed.
			if err = s.Reconcile(ctx, scope); err == nil {
				refused, err = c.checkQuota(ctx, scope, ledger)
			}
		}
		if err != nil {
			return err
		}
		if refused != nil {
			return refused
		}
	}
	return nil
}

// errUnverified means that a ledger has lost entries, or that the quotas have changed, since the
// ledger was opened. The claim may be lost too, so the reservation must start over.
var errUnverified = fmt.Errorf("the quota must be counted again: %w", store.ErrLoading)

// checkQuota reads the ledger of a scope, to which the claim has already been added. It returns a
// refusal if the claim exceeds one of the scope's quotas, and nil if the claim fits.
func (c *Claim) checkQuota(ctx context.Context, scope *policy.Scope, ledger *cachedLedger) (refused *refusal, err error) {
	var wasVerified bool
	err = c.db.ledgers.refresh(ctx, ledger, func(t *totals) {
		wasVerified = c.db.wasVerified(t)
		refused = c.refusalBy(scope, t)
	})
	if err == nil && !wasVerified {
		return nil, errUnverified
	}
	return refused, err
}

func (c *Claim) refusalBy(scope *policy.Scope, ledger *totals) *refusal {
	all := ledger.withClaims(func(string) bool { return true })
	if scope.Exceeded(all.Bytes, all.Tags) == nil {
		return nil
	}
	// Compute the usage without this claim. Also leave out other requests' claims for the same
	// blobs, manifests, or tags, so that each new item counts as growth caused by this request.
	// Otherwise, two requests that set the same new tag would each see the tag as already counted,
	// and both would be accepted although the tag exceeds the quota.
	mine := make(map[string]bool, len(c.Items))
	for _, t := range c.Items {
		mine[CountKey(t.Entry())] = true
	}
	before := ledger.withClaims(func(name string) bool { return !mine[CountKey(name)] })
	isNewBlob := func(t QuotaItem) bool {
		return t.Kind == ItemBlob && ledger.counted(CountKey(t.Entry())).Bytes < t.Size
	}
	ignoresBytes := c.undo && !slices.ContainsFunc(c.Items, isNewBlob)
	if ignoresBytes {
		all.Bytes = before.Bytes // so that a refusal names the limit on tags
	}
	exceeded := func(now Tally) *policy.Quota {
		if ignoresBytes {
			now.Bytes = 0
		}
		return exceededByGrowth(scope, before, now)
	}
	quota := exceeded(all)
	if quota == nil {
		return nil
	}
	others := before
	before = ledger.used
	alone := exceeded(ledger.withClaims(func(name string) bool { return ClaimID(name) == c.id })) != nil
	return &refusal{scope: scope, quota: quota, used: others, wanted: all, definitive: alone, undo: c.undo}
}

// Withdraw releases the quota that the claim has reserved, by removing the claim's ledger entries.
func (c *Claim) Withdraw(ctx context.Context) error {
	if c == nil {
		return nil
	}
	entries := make([]format.ListEntry, 0, len(c.Items))
	for _, t := range c.Items {
		entries = append(entries, format.Drop(t.Entry()+ClaimSeparator+c.id, c.ts))
	}
	for i := range c.scopes {
		if err := c.db.records.Append(ctx, LedgerList(&c.scopes[i]), entries...); err != nil {
			return err
		}
	}
	return nil
}

// withdrawDetached is like Withdraw, but also works after the request's deadline.
func (c *Claim) withdrawDetached(ctx context.Context) error {
	if ctx.Err() == nil {
		return c.Withdraw(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer cancel()
	return c.Withdraw(ctx)
}

// Confirm replaces the reservation with permanent ledger entries for the blobs, manifests, and tags
// that were written. recordTimestamp must return the timestamp of an item's record, or 0 if the
// record does not exist. In the latter case, the item's reservation is simply released.
func (c *Claim) Confirm(ctx context.Context, recordTimestamp func(t *QuotaItem) format.Timestamp) error {
	if c == nil {
		return nil
	}
	return c.db.records.WriteSteps(ctx, c.Confirmation(recordTimestamp))
}

// Confirmation returns the writes of Confirm, as a step that must follow those of the items.
func (c *Claim) Confirmation(recordTimestamp func(t *QuotaItem) format.Timestamp) (step store.Step) {
	if c == nil {
		return step
	}
	entries := make([]format.ListEntry, 0, 2*len(c.Items))
	for i := range c.Items {
		t := &c.Items[i]
		if ts := recordTimestamp(t); ts > 0 {
			entries = append(entries, t.PermanentEntry(ts))
		}
		entries = append(entries, format.Drop(t.Entry()+ClaimSeparator+c.id, c.ts))
	}
	newestFirst(entries)
	for i := range c.scopes {
		step.Appends = append(step.Appends, store.Entries{List: LedgerList(&c.scopes[i]), Entries: entries})
	}
	return step
}

// LinkConfirmation is like Confirmation, for the claim of a single blob.
func (c *Claim) LinkConfirmation(link *format.Record) store.Step {
	return c.Confirmation(func(*QuotaItem) format.Timestamp { return link.Timestamp })
}

// newestFirst sorts entries by timestamp, newest first, which is the order that Append requires.
func newestFirst(entries []format.ListEntry) {
	slices.SortStableFunc(entries, func(a, b format.ListEntry) int { return cmp.Compare(b.Timestamp, a.Timestamp) })
}

// RemoveFromLedgers removes a blob, manifest, or tag from the quota ledgers, so that it no longer
// counts towards a quota. Call it after deleting the object's record, with the timestamp of that
// deletion as ts.
func (db *DB) RemoveFromLedgers(ctx context.Context, t QuotaItem, ts format.Timestamp) error {
	for _, scope := range db.Rules().Scopes(t.Repository) {
		if err := db.records.Append(ctx, LedgerList(&scope), format.Drop(t.Entry(), ts)); err != nil {
			return err
		}
	}
	return nil
}

// LedgerAppends returns the append operations that add the entries to each ledger that covers the
// repository.
func (db *DB) LedgerAppends(repository string, entries []format.ListEntry) (appends []store.Entries) {
	for _, scope := range db.Rules().Scopes(repository) {
		appends = append(appends, store.Entries{List: LedgerList(&scope), Entries: entries})
	}
	return appends
}

// String returns the name of the blob, manifest, or tag, for use in messages.
func (i *QuotaItem) String() string {
	if i.Kind == ItemTag {
		return i.Repository + ":" + i.Tag
	}
	return i.Repository + "@" + string(i.Digest)
}
