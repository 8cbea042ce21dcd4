package follow

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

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
// deletion. Its Size field holds the verdict.

// verdict is the guard's decision about one change. The values are stored.
type verdict uint64

const (
	admitted         verdict = iota // allowed, and counts towards Options.MaxChanged for guardWindow
	heldByLimit                     // held back, because the changes together exceed Options.MaxChanged
	heldAsSuspicious                // held back for the reason in change.suspicion
	confirmed                       // allowed by an operator
)

// decision is the content of an entry of db.FollowChangesList.
type decision struct {
	verdict verdict
	target  digest.Digest // empty for a deletion
}

func decisionOf(e format.ListEntry) decision {
	return decision{verdict(e.Size), digest.Digest(e.Value)}
}

func (d decision) entry(name string, ts format.Timestamp) format.ListEntry {
	e := format.Add(name, ts)
	e.Size = uint64(d.verdict)
	e.Value = []byte(d.target)
	return e
}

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
	planned := guardedChanges(all)
	past := f.reviewDecisions(list.All(), planned, complete)
	for _, name := range past.confirmed {
		planned[name].held = false
		planned[name].confirmed = true
		delete(planned, name)
	}
	holdAll := len(planned) > 0 && (past.hitLimit || f.exceedsLimit(all, planned, past))

	ts := records.Now()
	var updates []format.ListEntry
	for _, name := range past.obsolete {
		updates = append(updates, format.Drop(name, ts))
	}
	for name, c := range planned {
		d := decision{admitted, c.to.Digest}
		if holdAll {
			d.verdict = heldByLimit
		} else if c.suspicion != "" {
			d.verdict = heldAsSuspicious
		}
		c.held = d.verdict != admitted

		stored, _ := list.Get(name)
		newlyHeld := c.held && decisionOf(stored) != d
		newlyAdmitted := !c.held && !past.recent[name]
		if newlyHeld || newlyAdmitted {
			updates = append(updates, d.entry(name, ts))
		}
	}
	return appendAll(ctx, records, db.FollowChangesList(f.opt.Name), updates)
}

// guardedChanges returns the planned changes that need a decision, by the names of their entries.
func guardedChanges(all []*repository) map[string]*change {
	planned := make(map[string]*change)
	for _, r := range all {
		for _, c := range r.changes {
			if !c.routine {
				planned[c.name(r.name)] = c
			}
		}
	}
	return planned
}

// pastDecisions is what the stored decisions mean for the planned changes.
type pastDecisions struct {
	recent      map[string]bool // the changes that were admitted within guardWindow
	deletedTags int             // the number of recent changes that have deleted a tag
	confirmed   []string        // the planned changes that an operator has allowed
	obsolete    []string        // the decisions whose changes are no longer planned
	hitLimit    bool            // a change that exceeded the limit still awaits its confirmation
}

func (f *Follower) reviewDecisions(entries iter.Seq[format.ListEntry], planned map[string]*change, complete bool) pastDecisions {
	past := pastDecisions{recent: make(map[string]bool)}
	for e := range entries {
		d := decisionOf(e)
		c, isPlanned := planned[e.Name]
		switch {
		case d.verdict == admitted && f.now().Sub(e.Timestamp.Time()) < guardWindow:
			past.recent[e.Name] = true
			if d.target == "" && !isPlanned {
				past.deletedTags++
			}
		case !isPlanned && complete:
			past.obsolete = append(past.obsolete, e.Name)
		case isPlanned && d.target != c.to.Digest:
			// The decision was about another digest, so it does not apply to this change.
		case d.verdict == heldByLimit:
			past.hitLimit = true
		case isPlanned && d.verdict == confirmed:
			past.confirmed = append(past.confirmed, e.Name)
		}
	}
	return past
}

// exceedsLimit reports whether the recent and the planned changes exceed Options.MaxChanged.
func (f *Follower) exceedsLimit(all []*repository, planned map[string]*change, past pastDecisions) bool {
	changed := len(past.recent)
	for name := range planned {
		if !past.recent[name] {
			changed++
		}
	}
	// The percentage refers to the tags that existed at the start of guardWindow.
	tags := past.deletedTags - f.newTags(all)
	for _, r := range all {
		tags += r.tags
	}
	return f.opt.MaxChanged < 100 && changed > max(minLimit, tags*f.opt.MaxChanged/100)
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
		switch d := decisionOf(e); d.verdict {
		case admitted:
			updates = append(updates, format.Drop(e.Name, ts))
		case heldByLimit, heldAsSuspicious:
			tags = append(tags, e.Name)
			updates = append(updates, decision{confirmed, d.target}.entry(e.Name, ts))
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
