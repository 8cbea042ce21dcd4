package follow

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// The guard holds back unusual moves and deletions of tags until an operator confirms them. It
// stores its decisions in db.FollowChangesList, so that they survive a restart.
//
// The list has one entry for each change. The entry's name is REPOSITORY:TAG, or REPOSITORY@DIGEST
// for the deletion of a revoked signature. Its value is the tag's new digest, or empty for a
// deletion. Its Size field does not hold a size, but one of these states.
const (
	admitted         = iota // the change was allowed, and counts towards Options.MaxChanged for guardWindow
	heldByLimit             // the changes together exceed Options.MaxChanged, so all of them are held back
	heldAsSuspicious        // only this change is held back, for the reason in change.suspicion
	confirmed
)

const (
	guardWindow = 24 * time.Hour
	// minLimit is the number of moves and deletions that are allowed even if they exceed
	// Options.MaxChanged. MaxChanged is a percentage of all tags, so without this minimum, a
	// registry with few tags would need a confirmation for every change.
	minLimit = 5
)

// admit decides which of the planned moves and deletions of tags may be applied, and which are held
// back until an operator confirms them. It stores these decisions before any change is applied.
//
// complete is true if all repositories were compared. In that case, admit removes the stored
// decisions about changes that are no longer planned. Otherwise it keeps them, because the changes
// may belong to a repository that was not compared.
func (f *Follower) admit(ctx context.Context, all []*repository, complete bool) error {
	records := f.store.Records()
	list, err := records.List(ctx, db.FollowChangesList(f.opt.Name))
	if err != nil {
		return err
	}
	tags, planned := 0, make(map[string]*change)
	for _, r := range all {
		tags += r.tags
		for _, c := range r.changes {
			if !c.routine {
				planned[c.name(r.name)] = c
			}
		}
	}
	if len(planned) > 0 {
		tags -= f.newTags(all)
	}
	ts := records.Now()
	var updates []format.ListEntry
	counted, stopped := make(map[string]bool), false
	for e := range list.All() {
		switch c := planned[e.Name]; {
		case e.Size == admitted && f.now().Sub(e.Timestamp.Time()) < guardWindow:
			counted[e.Name] = true
			if len(e.Value) == 0 && c == nil {
				// The follower has recently deleted this tag. Add it back to the total, because the
				// limit is a percentage of that total, and deletions should not lower it.
				tags++
			}
		case c == nil && !complete:
			stopped = stopped || e.Size == heldByLimit
		case c == nil:
			updates = append(updates, format.Drop(e.Name, ts))
		case string(e.Value) != string(c.to.Digest):
			// The stored decision was about moving the tag to a different digest, so it does not
			// apply to this change.
		case e.Size == heldByLimit:
			stopped = true
		case e.Size == confirmed:
			c.held, c.confirmed = false, true
			delete(planned, e.Name)
		}
	}
	changed := len(counted)
	for name := range planned {
		if !counted[name] {
			changed++
		}
	}
	stopped = stopped || f.opt.MaxChanged < 100 && changed > max(minLimit, tags*f.opt.MaxChanged/100)
	for name, c := range planned {
		e := format.Add(name, ts)
		e.Value = []byte(c.to.Digest)
		if stopped {
			e.Size = heldByLimit
		} else if c.suspicion != "" {
			e.Size = heldAsSuspicious
		}
		c.held = e.Size != admitted
		if old, _ := list.Get(name); c.held && (old.Size != e.Size || string(old.Value) != string(e.Value)) || !c.held && !counted[name] {
			updates = append(updates, e)
		}
	}
	return appendAll(ctx, records, db.FollowChangesList(f.opt.Name), updates)
}

// newTags counts the tags that have arrived within guardWindow, except for those of the initial
// copy. The limit on changes is a percentage of all tags, and the caller leaves new tags out of
// that total. Otherwise, a source could raise the limit by adding many tags, and could then delete
// all older tags without confirmation.
func (f *Follower) newTags(all []*repository) (n int) {
	copied, now := f.Status().FirstCopied, f.now()
	for _, r := range all {
		for _, arrived := range r.arrived {
			if !copied.IsZero() && arrived.After(copied) && now.Sub(arrived) < guardWindow {
				n++
			}
		}
	}
	return n
}

// Confirm allows the follower to apply the changes that it is holding back, and resets the count of
// recent changes. It returns the affected tags as REPOSITORY:TAG. If the source changes one of
// these tags again before the follower has applied the confirmed change, a new confirmation is
// needed.
func Confirm(ctx context.Context, s *images.Store, source string, dryRun bool) (tags []string, err error) {
	records := s.Records()
	list, err := records.List(ctx, db.FollowChangesList(source))
	if err != nil {
		return nil, err
	}
	ts := records.Now()
	var updates []format.ListEntry
	for e := range list.All() {
		switch e.Size {
		case admitted:
			updates = append(updates, format.Drop(e.Name, ts))
		case heldByLimit, heldAsSuspicious:
			e.Timestamp, e.Size = ts, confirmed
			tags, updates = append(tags, e.Name), append(updates, e)
		}
	}
	if dryRun || len(tags) == 0 {
		return tags, nil
	}
	return tags, appendAll(ctx, records, db.FollowChangesList(source), updates)
}

func appendAll(ctx context.Context, records *store.Records, list string, entries []format.ListEntry) error {
	ctx = kv.UseReserve(ctx) // deletions must work on a full disk
	for batch := range slices.Chunk(entries, db.MaxAppendEntries) {
		if err := records.Append(ctx, list, batch...); err != nil {
			return err
		}
	}
	return nil
}
