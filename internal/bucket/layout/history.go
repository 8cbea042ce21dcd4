package layout

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// History is a listing of the snapshots, together with the relations of their branches.
type History struct {
	Entries   []Entry  // ordered by sequence number
	RollCalls []string // the keys of the roll calls that await an answer
	heads     map[string]*head
}

// head summarizes the newest readable snapshot of a branch.
type head struct {
	Lineage
	name     Name
	complete Name
}

// History lists the snapshots. To learn how the branches are related, it also reads the newest
// snapshot of each branch. It skips that read if the snapshot is cached, or if a later branch
// already provides the information (see inheritedHead).
func (b *Bucket) History(ctx context.Context) (*History, error) {
	h, isOutdated, err := b.readHistory(ctx)
	if isOutdated {
		// Newer snapshots have replaced the listed one, and they may reveal a takeover.
		h, _, err = b.readHistory(ctx)
	}
	return h, err
}

// readHistory also reports whether a listed snapshot was gone when its head was read.
func (b *Bucket) readHistory(ctx context.Context) (h *History, isOutdated bool, err error) {
	entries, rollCalls, err := b.listSnapshots(ctx)
	if err != nil {
		return nil, false, err
	}
	h = &History{Entries: entries, RollCalls: rollCalls, heads: make(map[string]*head)}
	var read []*head
	for _, e := range slices.Backward(entries) {
		if known := h.heads[e.Branch]; known != nil && !known.name.IsZero() {
			continue
		}
		if inherited := inheritedHead(read, e.Name); inherited != nil {
			h.heads[e.Branch] = inherited
			continue
		}
		switch found, err := b.head(ctx, e.Name); {
		case errors.Is(err, ErrDamaged), errors.Is(err, ErrExpired):
			// An unreadable snapshot must not prevent a restore, so give the branch an empty head
			// for now. The loop goes on to the branch's older snapshots, and the first readable one
			// replaces the empty head.
			h.heads[e.Branch] = &head{}
			isOutdated = isOutdated || errors.Is(err, ErrExpired)
		case err != nil:
			return nil, false, err
		default:
			h.heads[e.Branch] = found
			read = append(read, found)
		}
	}
	return h, isOutdated, nil
}

// inheritedHead derives the head of an old branch from the head of a newer branch, which saves a
// read from the bucket. name is the old branch's newest snapshot, and later holds the heads of the
// newer branches. It returns nil unless one of them both continues from the old branch and
// supersedes it.
//
// For example, if branch C continues from B, and B from A, then C's ancestors are a snapshot of A
// and a snapshot of B. B's ancestors are the entries before its own in that list. B's Supersedes
// list can stay empty, because C also supersedes every branch that B did.
func inheritedHead(later []*head, name Name) *head {
	for _, l := range later {
		i := slices.IndexFunc(l.Ancestors, name.leadsTo)
		if i >= 0 && slices.Contains(l.Supersedes, name.Branch) {
			return &head{Lineage: Lineage{Ancestors: l.Ancestors[:i]}, name: name}
		}
	}
	return nil
}

func (b *Bucket) head(ctx context.Context, name Name) (*head, error) {
	b.mu.Lock()
	cached := b.heads[name.Branch]
	b.mu.Unlock()
	if cached != nil && cached.name == name {
		return cached, nil
	}
	s, err := b.ReadSnapshot(ctx, name)
	if err != nil {
		return nil, err
	}
	return b.cacheHead(name, s), nil
}

func (b *Bucket) cacheHead(name Name, s *Snapshot) *head {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.heads == nil {
		b.heads = make(map[string]*head)
	}
	b.heads[name.Branch] = &head{Lineage: s.Lineage, name: name, complete: s.Complete}
	return b.heads[name.Branch]
}

// Has reports whether a snapshot exists.
func (h *History) Has(name Name) bool {
	return slices.ContainsFunc(h.Entries, func(e Entry) bool { return e.Name == name })
}

// Of returns the snapshots of one branch, oldest first.
func (h *History) Of(branch string) []Entry {
	return slices.DeleteFunc(slices.Clone(h.Entries), func(e Entry) bool { return e.Branch != branch })
}

// Branches returns the sorted names of the branches that have snapshots.
func (h *History) Branches() []string { return slices.Sorted(maps.Keys(h.heads)) }

// Open returns the names of the open branches. A branch is open until another branch supersedes it.
func (h *History) Open() []string {
	return slices.DeleteFunc(h.Branches(), func(branch string) bool { return h.SupersededBy(branch) != "" })
}

// SupersededBy returns a branch that supersedes the given one, or "".
func (h *History) SupersededBy(branch string) string {
	for _, other := range h.Branches() {
		if slices.Contains(h.heads[other].Supersedes, branch) {
			return other
		}
	}
	return ""
}

// Newest returns the newest snapshot of the only open branch. It returns the zero Name unless
// exactly one branch is open.
func (h *History) Newest() Name {
	open := h.Open()
	if len(open) != 1 {
		return Name{}
	}
	own := h.Of(open[0])
	return own[len(own)-1].Name
}

// Ancestors returns the snapshots at which a branch and its predecessors forked from earlier
// branches, oldest first.
func (h *History) Ancestors(branch string) []Name {
	if head := h.heads[branch]; head != nil {
		return slices.Clone(head.Ancestors)
	}
	return nil
}

// LeftBehind returns Lineage.LeftBehind of a branch.
func (h *History) LeftBehind(branch string) []string {
	if head := h.heads[branch]; head != nil {
		return slices.Clone(head.LeftBehind)
	}
	return nil
}

// Chain returns the history of a snapshot, oldest first: the snapshots of each ancestor branch up
// to the fork, the earlier snapshots of its own branch, and the snapshot itself.
func (h *History) Chain(name Name) []Entry {
	chain := Lineage{Ancestors: append(h.Ancestors(name.Branch), name)}
	return slices.DeleteFunc(slices.Clone(h.Entries), func(e Entry) bool { return !chain.Inherits(e.Name) })
}

// Abandoned returns the snapshots that belong neither to the given branch nor to the history from
// which that branch continues, oldest first.
func (h *History) Abandoned(branch string) []Entry {
	chain := Lineage{Ancestors: h.Ancestors(branch)}
	return slices.DeleteFunc(slices.Clone(h.Entries), func(e Entry) bool { return e.Branch == branch || chain.Inherits(e.Name) })
}

// maxVanished limits how many vanished branches a new branch lists as superseded. A branch has
// vanished if it has no snapshot in the bucket. Such a branch is still worth superseding, because
// its registry may only be stopped for a while, or its first snapshot may be in flight.
const maxVanished = 100

// ToSupersede returns the branches that a registry must list as superseded when it takes over the
// bucket, oldest first. The result includes the branches in own, which the registry knows from its
// own records, and which the listing may not show.
func (h *History) ToSupersede(own ...string) []string {
	var known []string
	for _, branch := range h.Branches() {
		known = append(known, h.heads[branch].Supersedes...)
	}
	for _, e := range h.Entries {
		known = append(known, e.Branch)
	}
	var result []string
	seen := map[string]bool{"": true}
	vanished := 0
	for _, branch := range slices.Backward(append(known, own...)) {
		if seen[branch] {
			continue
		}
		seen[branch] = true
		if h.heads[branch] == nil {
			vanished++
		}
		if h.heads[branch] != nil || vanished <= maxVanished {
			result = append(result, branch)
		}
	}
	slices.Reverse(result)
	return result
}

// WithTruncatedList returns an open branch whose Supersedes list has reached maxVanished entries,
// and may therefore be incomplete. It returns "" if there is no such branch.
func (h *History) WithTruncatedList() string {
	for _, branch := range h.Open() {
		if len(h.heads[branch].Supersedes) >= maxVanished {
			return branch
		}
	}
	return ""
}

// HourBegan returns when the registry's latest hour of running time began (see PerHour). It uses
// the upload time of that hour's first snapshot, or returns the zero time if there are no
// snapshots.
func (h *History) HourBegan() time.Time {
	for _, e := range h.Entries {
		if e.Hour() == h.LastSequence()/PerHour {
			return e.Uploaded
		}
	}
	return time.Time{}
}

// LastSequence returns the highest sequence number, or 0 if there are no snapshots.
func (h *History) LastSequence() uint64 {
	if len(h.Entries) == 0 {
		return 0
	}
	return h.Entries[len(h.Entries)-1].Sequence
}

// EachLine reads the given snapshots, and calls f concurrently for each line of their parts. It
// returns the list of parts of each snapshot, and ignores snapshots that no longer exist. If f is
// nil, it does not read the parts.
//
// Snapshots share parts. To read each part only once, EachLine skips the parts whose keys are in
// seen, and adds the keys of all other parts to seen.
func (b *Bucket) EachLine(ctx context.Context, entries []Entry, seen map[string]bool, f func(part string, l *Line)) (map[Name][]Part, error) {
	parts := make(map[Name][]Part)
	for _, e := range entries {
		s, err := b.ReadSnapshot(ctx, e.Name)
		if errors.Is(err, ErrExpired) {
			continue
		}
		if err == nil && f != nil {
			unread := slices.DeleteFunc(slices.Clone(s.Parts), func(p Part) bool { return seen[p.Key] })
			err = b.Each(ctx, len(unread), func(ctx context.Context, i int) error {
				return b.ReadPart(ctx, unread[i].Key, func(l *Line) error { f(unread[i].Key, l); return nil })
			})
			// Advise deleting the damaged part itself. Deleting the snapshot would not help,
			// because new snapshots reuse a part for as long as it exists.
			if errors.Is(err, ErrDamaged) && !errors.Is(err, errMissing) {
				return nil, fmt.Errorf(`%w; delete that object, and run "bucket sync"`, err)
			}
		}
		if errors.Is(err, ErrDamaged) {
			err = fmt.Errorf("%w; recover that object, or delete the snapshot %s/%s", err, b, e.Key())
		}
		if err != nil {
			return nil, err
		}
		for _, p := range s.Parts {
			seen[p.Key] = true
		}
		parts[e.Name] = s.Parts
	}
	return parts, nil
}
