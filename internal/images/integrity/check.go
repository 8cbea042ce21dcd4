package integrity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// Options configure a check. Fields without a default must be set.
type Options struct {
	// Repair makes the check repair what it finds. Otherwise, the check writes nothing.
	Repair bool
	// Consent says what the repairs may give up. The default is nothing.
	Consent check.Consent
	// Backup, if not nil, supplies the entries that damaged lists have lost.
	Backup Backup
	// Suspected optionally names lists that may be damaged, even if no record leads to them.
	Suspected []string
	// Grace is how long a mismatch between a list and a record must have existed before it is
	// reported. Such a mismatch is a list entry without its record, or a record without its list
	// entry.
	Grace time.Duration
	// Each must call f for every record and every list in the storage, and may do so concurrently.
	// For a record, it passes the newest version that any group has. For a list, it passes a nil
	// record. For a record that no group can read, it passes an empty name. The scan may miss
	// concurrent writes.
	Each func(ctx context.Context, f func(name string, rec *format.Record) error) error
	// Found is called with each finding, one at a time.
	Found func(check.Finding)
	// Throttle, if not nil, is called after each read with the number of bytes read, and may block
	// to limit the rate. It must be safe for concurrent use.
	Throttle func(ctx context.Context, n int) error
	// Progress, if not nil, is called after the scan with the number of facts that have been
	// checked, and their total number.
	Progress func(done, all int)
	// Parallel is the number of goroutines that check lists concurrently. The default is 4.
	Parallel int
	// Memory is the number of bytes available for holding facts. The default is 24 MiB. Further
	// facts spill to a temporary file. If InPasses is set or the file cannot be written, the check
	// instead scans the records several times, and gathers a different range of facts in each pass.
	Memory   int
	InPasses bool
	// ResumeFrom and Checkpoint make a check resumable. Checkpoint, if not nil, is called between
	// passes with the position that the check has reached. To resume an interrupted check, set
	// ResumeFrom to the last such position. For a new check, leave it empty.
	ResumeFrom string
	Checkpoint func(position string) error
}

// analysis is an integrity check in progress. Each record implies facts about certain lists. The
// facts are sorted by list, so that each list is read only once, however many records it concerns.
type analysis struct {
	*Checker
	Options
	facts facts
	// starts maps the name of a list to the list's first bytes (a store.ListStart), which were
	// prefetched in a batch. readEntries removes each value when it uses it.
	starts sync.Map

	mu sync.Mutex
	// suspects is the set of objects that may be garbage. Each key is the encoded db.Review that
	// must be scheduled if the object really is garbage (see checkSuspects).
	suspects map[string]bool
	// unowned holds the stored blobs that a manifest needs, but that are not linked to the
	// manifest's repository.
	unowned map[digest.Digest]bool
	// laterPass is true after the first pass over the records. Some checks concern only a single
	// record, and later passes do not repeat them.
	laterPass     bool
	damaged       map[string]bool // damaged lists, which are rewritten after the check
	sawUnreadable bool            // a record could not be read
	incomplete    bool            // a list could not be checked, or a repair failed
	checked       int             // the number of facts checked

	loss         time.Time      // the loss that was pending at the start, or zero
	suspension   time.Time      // the start of the current suspension, or zero
	sawScan      atomic.Bool    // the storage has a scan result
	backupErr    error          // why the prohibitions could not be restored after that loss
	unsafeGrants []*schema.List // the damaged lists of grants whose revocations may be lost
}

// These are the kinds of lists, in the order in which they are checked. Each fact identifies its
// list by a key (see listKeyOf), whose first byte is the kind. Back-references come first, because
// they must be complete before anything else is repaired.
const (
	keyBackrefs  = 'a' // the back-references of a blob or manifest in a repository
	keyLinks     = 'b' // the repositories that link to a blob
	keyManifests = 'c' // the manifest list of a repository
	keyTags      = 'd'
	keyReferrers = 'e'
	keyCatalog   = 'f'
	keyLedger    = 'g' // the ledger of a quota
)

// These are the kinds of facts. A fact is encoded as one of these bytes, followed by a name.
const (
	// factExists states that an object exists. One letter follows this byte, and names the object:
	//   - 'b': the blob that this back-reference list belongs to
	//   - 'm': the manifest that this back-reference list belongs to
	//   - 'l': the list itself
	factExists = '0'
	factListed = '1' // the list must contain the name that follows this byte
	// factReferrer is a fact about a manifest's back-reference list. It states that the manifest
	// has a referrer, whose digest follows this byte.
	factReferrer = '2'
)

const (
	blobExists     = string(factExists) + "b"
	manifestExists = string(factExists) + "m"
	listExists     = string(factExists) + "l"
)

func listKeyOf(kind byte, repository string, d digest.Digest) string {
	return string(kind) + repository + "\x00" + db.PackOptionalDigest(d)
}

func parseListKey(listKey []byte) (kind byte, repository string, d digest.Digest) {
	repository, rest, _ := strings.Cut(string(listKey[1:]), "\x00")
	d, _ = db.UnpackDigest(rest)
	return listKey[0], repository, d
}

// Run finds inconsistencies, and repairs them if opt.Repair is set. It looks for the following,
// starting with the back-references:
//
//   - missing back-references
//   - references to missing content
//   - list entries without records, and records without list entries
//   - garbage that garbage collection is not scheduled to examine
//
// Registries may keep serving during the check. Every replica group must be reachable.
func (checker *Checker) Run(ctx context.Context, opt Options) error {
	if opt.Parallel == 0 {
		opt.Parallel = 4
	}
	if opt.Memory == 0 {
		opt.Memory = 24 << 20
	}
	a := &analysis{Checker: checker, Options: opt, facts: facts{size: opt.Memory, inPasses: opt.InPasses}, suspects: make(map[string]bool), unowned: make(map[digest.Digest]bool)}
	a.laterPass = opt.ResumeFrom != ""
	if a.laterPass {
		listKey, entry, _ := strings.Cut(opt.ResumeFrom, "\n")
		a.facts.from = fact{[]byte(listKey), []byte(entry)}
	}
	// Repairs are small, and a full disk cannot be freed without them.
	ctx = kv.UseReserve(ctx)
	if err := a.beginLossRepair(ctx); err != nil {
		return err
	}
	if err := a.findDamagedLists(ctx); err != nil {
		return err
	}
	defer func() { a.facts.file.remove() }()
	for gather := true; ; {
		if gather {
			if err := a.gatherAll(ctx); err != nil {
				return err
			}
		}
		if err := a.checkAllLists(ctx); err != nil {
			return err
		}
		if err := a.checkSuspects(ctx); err != nil {
			return err
		}
		var more bool
		var err error
		if more, gather, err = a.facts.next(); err != nil {
			return err
		}
		if !more {
			break
		}
		a.laterPass = true
		if opt.Checkpoint != nil {
			if err := opt.Checkpoint(string(a.facts.from.listKey) + "\n" + string(a.facts.from.entry)); err != nil {
				return err
			}
		}
	}
	if err := a.repairDamagedLists(ctx); err != nil {
		return err
	}
	a.endLossRepair(ctx)
	a.reportSuspension(ctx)
	return nil
}

// MaxDamaged limits the number of damaged lists that one run repairs. The next run repairs the
// remaining lists.
const MaxDamaged = 10_000

// recordDamage notes that a list is damaged and may lack entries. It does nothing if the argument
// damaged is false, or if MaxDamaged lists have already been noted.
func (a *analysis) recordDamage(list string, damaged bool) {
	if !damaged {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.damaged == nil {
		a.damaged = make(map[string]bool)
	}
	if len(a.damaged) < MaxDamaged {
		a.damaged[list] = true
	}
}

// isDamaged reports whether a list may have lost entries, so that the absence of a name from it
// proves nothing.
func (a *analysis) isDamaged(list string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.damaged[list] || a.followsLoss()
}

// errTemporaryFile means that the temporary file could not be written, so the facts must be
// gathered again without the file.
var errTemporaryFile = errors.New("no space for a temporary file")

// gatherAll scans all records, and collects the facts that they imply.
func (a *analysis) gatherAll(ctx context.Context) error {
	err := a.Each(ctx, func(name string, rec *format.Record) error {
		if a.facts.writeFailed() {
			return errTemporaryFile
		}
		return a.gather(ctx, name, rec)
	})
	if err == nil {
		err = a.facts.gathered()
	}
	if a.facts.restartWithoutFile() {
		return a.gatherAll(ctx)
	}
	return err
}

// gather adds the facts that one record implies.
func (a *analysis) gather(ctx context.Context, name string, rec *format.Record) error {
	kind, rest, _ := strings.Cut(name, ":")
	repository, last, _ := strings.Cut(rest, "@")
	d := digest.Digest(last)
	if name == "" {
		a.mu.Lock()
		a.sawUnreadable = true
		a.mu.Unlock()
		return nil
	}
	if rec == nil {
		switch kind {
		case "manifests":
			a.facts.add(listKeyOf(keyManifests, rest, ""), listExists)
		case "tags":
			a.facts.add(listKeyOf(keyTags, rest, ""), listExists)
		case "referrers":
			a.facts.add(listKeyOf(keyReferrers, repository, d), listExists)
		case "catalog":
			a.facts.add(listKeyOf(keyCatalog, "", ""), listExists)
		}
		return nil
	}
	if !a.laterPass {
		if err := a.relist(ctx, rec); err != nil {
			return err
		}
	}
	if kind == "member" && db.Revivable(rec) { // A condemned link may be in use, and keeps its blob.
		a.facts.add(listKeyOf(keyLinks, "", d), string(factListed)+repository)
	}
	if a.laterPass && !db.Visible(rec) {
		return nil
	}
	switch kind {
	case "blob":
		d = digest.Digest(rest)
		switch {
		case db.Visible(rec):
			a.facts.add(listKeyOf(keyLinks, "", d), blobExists)
		case db.Revivable(rec) || db.Unreadable(rec):
			return a.suspect(ctx, db.Review{Kind: db.ReviewBlob, Digest: d})
		}
	case "member":
		switch {
		case db.Visible(rec):
			a.facts.add(listKeyOf(keyBackrefs, repository, d), blobExists)
			a.facts.add(listKeyOf(keyLinks, "", d), string(factListed)+repository)
		case db.Revivable(rec):
			return a.suspect(ctx, db.Review{Kind: db.ReviewLink, Repository: repository, Digest: d})
		}
	case "manifest":
		return a.gatherManifest(ctx, repository, d, rec)
	case "scan":
		a.sawScan.Store(true)
		return a.checkScan(ctx, repository, d, rec)
	case "tag":
		if db.Visible(rec) {
			return a.gatherTag(rest, rec)
		}
	case "upload":
		if rec.State == format.StateOpen {
			return a.suspect(ctx, db.Review{Kind: db.ReviewUpload, Repository: string(rec.Attrs[db.AttrRepository]), Name: rest})
		}
	}
	return nil
}

func (a *analysis) gatherManifest(ctx context.Context, repository string, d digest.Digest, rec *format.Record) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	if rec.State == format.StateDeleted {
		return a.suspect(ctx, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: d})
	}
	if rec.State == format.StateDeleting {
		if err := a.suspect(ctx, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: d}); err != nil {
			return err
		}
	}
	if db.Unreadable(rec) {
		a.reportUnreadable(ctx, repository, d)
	}
	if !db.Visible(rec) {
		return nil
	}
	name := string(factListed) + db.PackDigest(d)
	a.facts.add(listKeyOf(keyBackrefs, repository, d), manifestExists)
	a.facts.add(listKeyOf(keyManifests, repository, ""), name)
	a.facts.addOnce(listKeyOf(keyCatalog, "", ""), string(factListed)+repository)
	a.addToLedgers(repository, db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: d})
	doc, err := a.Document(ctx, d, rec)
	if quorum.LostEverywhere(err) {
		now, err := a.records.Read(ctx, rec.Name)
		if err != nil {
			return err
		}
		if a.laterPass || !db.Visible(now) && !db.Unreadable(now) {
			return nil
		}
		a.reportUnreadable(ctx, repository, d)
		return nil
	}
	if err != nil {
		return err
	}
	for _, r := range doc.References {
		a.facts.add(listKeyOf(keyBackrefs, repository, r.Digest), string(factListed)+db.ManifestBackref(d))
		if !r.Child && !r.Optional {
			a.addToLedgers(repository, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: r.Digest})
		}
	}
	if doc.Subject != "" {
		a.facts.add(listKeyOf(keyReferrers, repository, doc.Subject), name)
		a.facts.add(listKeyOf(keyBackrefs, repository, doc.Subject), string(factReferrer)+db.PackDigest(d))
	}
	return nil
}

func (a *analysis) reportUnreadable(ctx context.Context, repository string, d digest.Digest) {
	if a.Consent != check.DiscardUnreadable { // Its references are unknown, so no rebuilt list would have them.
		a.mu.Lock()
		a.sawUnreadable = true
		a.mu.Unlock()
	}
	a.report(check.Finding{Problem: check.UnreadableManifest, Path: repository + "@" + string(d), Detail: "no group has all of it", Remedy: a.remedy(ctx, repository, remedyPushAgain)}, nil)
}

func (a *analysis) gatherTag(name string, rec *format.Record) error {
	repository, tag, _ := strings.Cut(name, ":")
	t, err := db.ParseTag(repository, tag, rec)
	if err != nil {
		return err
	}
	a.facts.add(listKeyOf(keyBackrefs, repository, t.Digest), string(factListed)+db.TagBackref(tag))
	a.facts.add(listKeyOf(keyTags, repository, ""), string(factListed)+tag)
	a.addToLedgers(repository, db.QuotaItem{Kind: db.ItemTag, Repository: repository, Tag: tag})
	return nil
}

// report passes a finding to the caller. If Options.Repair is set, it first tries to repair the
// problem. It drops the finding if the repair conflicts with a concurrent request.
func (a *analysis) report(f check.Finding, repair func() error) {
	if repair != nil {
		if f.Remedy == "" {
			f.Remedy = check.RemedyRepair
		}
		if a.Repair {
			err := repair()
			if errors.Is(err, kv.ErrStale) || errors.Is(err, db.ErrConflict) {
				return
			}
			f.Repaired = err == nil
			if err != nil {
				f.Error = err.Error()
			}
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.incomplete = a.incomplete || f.Error != ""
	a.Found(f)
}

// stable reports whether ts is at least Options.Grace in the past. A request that wrote at such a
// time is assumed to have finished, as is any request from before the start that found a loss.
func (a *analysis) stable(ts format.Timestamp) bool {
	return !ts.Time().Add(a.Grace).After(a.opt.Now()) || ts.Time().Before(a.loss)
}

// listEntry holds the newest entry that a list has for one name. The zero value means that the list
// has no entry for the name.
type listEntry struct {
	ts      format.Timestamp
	size    uint64
	dropped bool
}

func (e *listEntry) update(next *format.ListEntry) {
	if next.Timestamp > e.ts || next.Timestamp == e.ts && (next.Dropped() || !e.dropped && next.Size > e.size) {
		e.ts = next.Timestamp
		e.size = next.Size
		e.dropped = next.Dropped()
	}
}

func (e *listEntry) present() bool { return e.ts > 0 && !e.dropped }

// readEntries reads a list from all groups. It returns the newest entry for each of the given
// names, which must be sorted, and passes the entries of all other names to onOther.
func (a *analysis) readEntries(ctx context.Context, list string, names [][]byte, onOther func(e *format.ListEntry)) ([]listEntry, error) {
	entries := make([]listEntry, len(names))
	var start store.ListStart
	if known, ok := a.starts.LoadAndDelete(list); ok {
		start = known.(store.ListStart)
	}
	hasName := false
	n, damaged, err := a.records.EachEntryFrom(ctx, start, list, func(e format.ListEntry) {
		if e.Type == format.ListName {
			hasName = true
			return
		}
		i, ok := slices.BinarySearchFunc(names, e.Name, func(b []byte, name string) int { return strings.Compare(string(b), name) })
		if ok && e.Type != format.ListFence {
			entries[i].update(&e)
		} else if onOther != nil {
			onOther(&e)
		}
	})
	lostName := err == nil && n > 0 && !hasName
	a.recordDamage(list, damaged || lostName)
	if err == nil && a.Throttle != nil {
		err = a.Throttle(ctx, n)
	}
	if err != nil {
		return nil, fmt.Errorf("every group must answer: %w", err)
	}
	return entries, nil
}
