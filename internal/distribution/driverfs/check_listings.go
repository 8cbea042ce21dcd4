package driverfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// CheckListings finds the journals that may lack entries, and rebuilds them from all records and
// all other journals. Each of its scans divides the key space into the given number of parts. It
// must not run concurrently with CheckDir.
//
// Registries may keep running. A restored entry has the timestamp of its evidence, so it loses to
// the entry of any later write or deletion.
func (c *Checker) CheckListings(ctx context.Context, parts int) ([]check.Finding, error) {
	r := &rebuild{Checker: c, parts: parts, damaged: make(map[wire.ID]*damagedJournal), unreadable: make(map[wire.ID]bool)}
	if err := r.scan(ctx, r.findDamage); err != nil {
		return nil, err
	}
	if len(r.damaged) == 0 {
		return nil, nil
	}
	if c.Repairs() {
		if err := r.scan(ctx, r.gather); err != nil {
			return nil, err
		}
	}
	if err := r.identify(ctx, "/"); err != nil {
		return nil, err
	}
	var findings []check.Finding
	for _, j := range slices.SortedFunc(maps.Values(r.damaged), compareJournals) {
		f := r.repair(ctx, j)
		c.incomplete[j.path] = !f.Repaired
		findings = append(findings, f)
	}
	return findings, ctx.Err()
}

// rebuild is the state of CheckListings.
type rebuild struct {
	*Checker
	parts int

	mu sync.Mutex
	// damaged is indexed by ID, because the entry with a journal's own path may be lost too.
	damaged    map[wire.ID]*damagedJournal
	unreadable map[wire.ID]bool // the unreadable files that no journal is known to name
}

type damagedJournal struct {
	copies   *check.Copies
	path     string // empty while it is unknown
	restored format.LogState
}

func compareJournals(a, b *damagedJournal) int {
	return cmp.Or(ComparePaths(a.path, b.path), a.copies.ID.Compare(b.copies.ID))
}

// maxConcurrentChecks limits the values that a scan reads at a time.
const maxConcurrentChecks = 16

// scan calls f for every stored value. A repair must not miss any.
func (r *rebuild) scan(ctx context.Context, f func(context.Context, *check.Copies) error) error {
	list := r.Slice
	if r.Repairs() {
		list = r.CompleteSlice
	}
	for part := range r.parts {
		values, err := list(ctx, part, r.parts)
		if err != nil {
			return err
		}
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(maxConcurrentChecks)
		for _, s := range values {
			g.Go(func() error { return f(ctx, s) })
		}
		if err := g.Wait(); err != nil {
			return err
		}
	}
	return nil
}

func (r *rebuild) findDamage(ctx context.Context, s *check.Copies) error {
	if s.Kind() != format.RecordDir {
		return nil
	}
	p, err := r.Path(ctx, s)
	if err == nil {
		_, err = r.fs.ReadJournal(ctx, p)
	}
	switch {
	case errors.Is(err, store.ErrForeign), kv.IsRejected(err): // CheckDir reports a rejection.
		return nil
	case errors.Is(err, ErrIncomplete), errors.Is(err, format.ErrDamaged):
		r.mu.Lock()
		defer r.mu.Unlock()
		r.damaged[s.ID] = &damagedJournal{copies: s, path: p}
		return nil
	}
	return err
}

// gather restores the entries that a file or a journal proves.
func (r *rebuild) gather(ctx context.Context, s *check.Copies) error {
	isFile := s.Kind() == format.RecordFile
	isIntactJournal := s.Kind() == format.RecordDir && r.damaged[s.ID] == nil
	if !isFile && !isIntactJournal {
		return nil
	}
	p, err := r.Path(ctx, s)
	switch {
	case errors.Is(err, store.ErrForeign):
		return nil
	case isFile && errors.Is(err, format.ErrDamaged):
		r.mu.Lock()
		defer r.mu.Unlock()
		r.unreadable[s.ID] = true
		return nil
	case err != nil:
		return err
	case isFile:
		return r.gatherFile(ctx, p)
	}
	return r.gatherDir(ctx, p)
}

func (r *rebuild) gatherFile(ctx context.Context, p string) error {
	rec, err := r.fs.groups.ReadRecord(ctx, p)
	switch {
	case err != nil:
		return err
	case rec.Unknown(): // An entry that is newer than the intact minority keeps Scrub from trusting it.
		now := r.fs.clock.Next()
		r.restore(p, format.LogEntry{Type: format.EntryLink, Timestamp: now, Kind: format.KindFile})
		r.restoreDir(path.Dir(p), now)
	case rec.Exists():
		r.restore(p, format.LogEntry{Type: format.EntryLink, Timestamp: rec.Timestamp, Kind: rec.Kind(), Size: uint64(rec.Size())})
		r.restoreDir(path.Dir(p), rec.Changed())
	case rec != nil:
		r.restore(p, format.LogEntry{Type: format.EntryUnlink, Timestamp: rec.Timestamp})
	}
	return nil
}

// gatherDir also restores an empty directory, because writers rely on its UP entry.
func (r *rebuild) gatherDir(ctx context.Context, p string) error {
	state, err := r.fs.ReadJournal(ctx, p)
	if err != nil {
		return err
	}
	hasNames := slices.ContainsFunc(slices.Collect(maps.Values(state.Names)), state.Visible)
	switch {
	case hasNames || state.Up > state.Fence:
		r.restoreDir(p, state.Up)
	case state.Clear > 0 && state.Clear >= state.Fence:
		r.restore(p, format.LogEntry{Type: format.EntryUnlink, Timestamp: state.Clear})
	}
	return nil
}

// restoreDir lists a directory and its ancestors in their parents.
func (r *rebuild) restoreDir(p string, ts format.Timestamp) {
	for ; p != "/"; p = path.Dir(p) {
		r.restore(p, format.LogEntry{Type: format.EntryLink, Timestamp: ts, Kind: format.KindDir})
	}
}

// restore notes an entry for p, if the journal of its parent is damaged.
func (r *rebuild) restore(p string, e format.LogEntry) {
	j := r.damaged[r.journalID(path.Dir(p))]
	if j == nil || p == "/" {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	j.path = path.Dir(p)
	e.Name = path.Base(p)
	j.restored.Apply(e)
}

func (r *rebuild) journalID(dir string) wire.ID { return r.fs.groups.Store.ID(format.DirKey(dir)) }

// identify compares the names below dir, including deleted ones, with the IDs of the journals and
// files that do not reveal their paths.
func (r *rebuild) identify(ctx context.Context, dir string) error {
	if len(r.unreadable) == 0 && !r.hasNameless() {
		return nil
	}
	state, err := r.fs.ReadJournal(ctx, dir)
	if err != nil && !errors.Is(err, ErrIncomplete) {
		return err
	}
	if j := r.damaged[r.journalID(dir)]; j != nil {
		j.path = dir
		state.Add(state.Lacks(&j.restored))
	}
	for name, e := range state.Names {
		p := join(dir, name)
		delete(r.unreadable, r.fs.groups.Store.ID(format.RecordKey(p)))
		if e.Kind == format.KindDir || e.Unlinked {
			if err := r.identify(ctx, p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *rebuild) hasNameless() bool {
	for _, j := range r.damaged {
		if j.path == "" {
			return true
		}
	}
	return false
}

func (r *rebuild) repair(ctx context.Context, j *damagedJournal) check.Finding {
	f := check.Finding{Problem: check.DamagedDirectory, Path: j.path, Detail: "names may be missing", Remedy: check.RemedyFsck}
	switch {
	case j.path == "" && r.Repairs():
		// It hides nothing here, but it may mark the damage of another namespace.
		return r.Unreadable(ctx, j.copies)
	case j.path == "":
		f.Key = j.copies.ID.String()
		return f
	case len(r.unreadable) > 0 && !r.AcceptsLoss():
		f.Detail = fmt.Sprintf("it may hide the name of an unreadable file, of which %d are in no listing", len(r.unreadable))
		f.Remedy = "push the missing tags again, or give them up with repair --accept-loss"
		return f
	}
	return r.Repair(f, func() error {
		state, err := r.fs.ReadJournal(ctx, j.path)
		if err != nil && !errors.Is(err, ErrIncomplete) {
			return err
		}
		// The UP entry names the journal. The FENCE stands for any that was lost, and makes the
		// next writer link the directory again.
		up := format.UpEntry(j.path, max(state.Up, 1))
		fence := format.LogEntry{Type: format.EntryFence, Timestamp: max(up.Timestamp, r.fs.clock.Next())}
		entries := fence.Append(up.Append(state.Lacks(&j.restored)))
		return check.RebuildLog(ctx, r.Checker.Checker, r.logOf(j.path), entries)
	})
}
