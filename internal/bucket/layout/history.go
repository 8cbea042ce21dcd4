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
	Entries []Entry // ordered by sequence number
	heads   map[string]*head
}

// head summarizes the newest readable snapshot of a branch.
type head struct {
	Lineage
	name     Name
	complete Name
}

// History lists the snapshots. It also reads the newest snapshot of each branch, unless that
// snapshot is cached, or a later branch has continued from it.
func (b *Bucket) History(ctx context.Context) (*History, error) {
	entries, err := b.Entries(ctx)
	if err != nil {
		return nil, err
	}
	h := &History{Entries: entries, heads: make(map[string]*head)}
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
			// A damaged snapshot must not prevent a restore, so use the one before it.
			h.heads[e.Branch] = &head{}
		case err != nil:
			return nil, err
		default:
			h.heads[e.Branch] = found
			read = append(read, found)
		}
	}
	return h, nil
}

// inheritedHead derives the head of a branch from a later branch that supersedes and continues it.
// It returns nil if there is no such branch. The result supersedes nothing, because a claim takes
// over all that its predecessors supersede.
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

// Branches returns the branches that have snapshots, in order.
func (h *History) Branches() []string { return slices.Sorted(maps.Keys(h.heads)) }

// Open returns the branches that no other branch supersedes.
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

// Ancestors returns the forks that lead to a branch, oldest first.
func (h *History) Ancestors(branch string) []Name {
	if head := h.heads[branch]; head != nil {
		return slices.Clone(head.Ancestors)
	}
	return nil
}

// Chain returns a snapshot together with the snapshots that lead to it, oldest first. Those are the
// earlier snapshots of its branch, and the snapshots of each ancestor up to the fork.
func (h *History) Chain(name Name) []Entry {
	chain := Lineage{Ancestors: append(h.Ancestors(name.Branch), name)}
	return slices.DeleteFunc(slices.Clone(h.Entries), func(e Entry) bool { return !chain.inherits(e.Name) })
}

// Abandoned returns the snapshots that are not in the chain of a branch, oldest first.
func (h *History) Abandoned(branch string) []Entry {
	chain := Lineage{Ancestors: h.Ancestors(branch)}
	return slices.DeleteFunc(slices.Clone(h.Entries), func(e Entry) bool { return e.Branch == branch || chain.inherits(e.Name) })
}

// maxVanished limits how many branches without snapshots a claim supersedes by name. The registry
// of such a branch may be stopped, or its first snapshot may still be in flight.
const maxVanished = 100

// ToSupersede returns the branches that a claim must supersede, oldest first. It includes the given
// branches, which the claiming registry knows from its own state.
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

// HourBegan returns when the first snapshot of the last hour was uploaded, according to the
// bucket's clock. It is zero if there are no snapshots.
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

// EachLine reads the given snapshots, and calls f for each line of each part that is not in the set
// seen, which it extends. It returns the parts of each snapshot, and skips expired snapshots. If f
// is nil, it reads no parts. Calls of f are concurrent.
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
			// New snapshots reuse a part for as long as it exists, so deleting snapshots does not
			// help.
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
