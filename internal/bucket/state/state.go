// Package state stores what a registry knows about its backup, in the registry's own records.
package state

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	stateKey   Key[State]  = "bucket:state"
	requestKey Key[uint64] = "bucket:request" // the number of the last request for a sync
)

// RecordName returns the name of the record that holds the State.
func RecordName() string { return db.ToolStateKey(string(stateKey)) }

// Load reads the state of the backup.
func Load(ctx context.Context, store *images.Store) (*Record[State], error) {
	return stateKey.Load(ctx, store)
}

// Update changes the state of the backup; see Key.Update.
func Update(ctx context.Context, store *images.Store, change func(*State) error) (State, error) {
	return stateKey.Update(ctx, store, change)
}

// State is the registry's relation to its bucket. It is copied and rolled back with the images.
type State struct {
	URL string `json:"url,omitempty"`
	ID  string `json:"id,omitempty"` // the backup's random ID, from registry.json

	Branch string `json:"branch,omitempty"`
	layout.Lineage
	// Origin is the snapshot that the registry was restored from, until it has a branch.
	Origin layout.Name `json:"origin,omitzero"`
	// SupersededBy is the branch of another registry that has claimed the bucket.
	SupersededBy string `json:"superseded_by,omitempty"`
	// EvictedProtected is set once the superseded registry has written the snapshot that keeps its
	// evicted blobs in the bucket. It prevents a second such snapshot from undoing a drop.
	EvictedProtected bool `json:"evicted_protected,omitempty"`
	// Reserved holds the last names that this registry has reserved on its branch, oldest first.
	Reserved  []layout.Name `json:"reserved,omitempty"`
	Sequence  uint64        `json:"sequence,omitempty"`
	HourBegan time.Time     `json:"hour_began,omitzero"` // when the current hour of sequence numbers began; see layout.PerHour

	// Synced is the last snapshot whose uploads have finished, and Complete is the last such
	// snapshot without problems. Neither expires.
	Synced   Checkpoint  `json:"synced,omitzero"`
	Complete layout.Name `json:"complete,omitzero"`

	// Evicts is set before the first eviction, and cleared when no evicted record is left.
	Evicts bool `json:"evicts,omitempty"`

	// Drill marks a restored copy that must never write to the bucket.
	Drill bool `json:"drill,omitempty"`
	// Restore is set until a restore into this store has finished.
	Restore *Restore `json:"restore,omitempty"`
	// Recovery is set if an automatic recovery has filled this store.
	Recovery *Recovery `json:"recovery,omitempty"`
}

// Restore marks a store that a restore has begun to fill.
type Restore struct {
	Snapshot layout.Name `json:"snapshot"`
	// MustErase means that the restore cannot be continued, but only started again.
	MustErase bool `json:"must_erase,omitempty"`
}

// Recovery describes an automatic recovery from the bucket.
type Recovery struct {
	Time     time.Time   `json:"time"` // when the recovery finished
	Snapshot layout.Name `json:"snapshot"`
	// Taken is the time of the snapshot. Later changes are lost.
	Taken time.Time `json:"taken"`
	// Problems lists the first images that were left out, with the tags that went back because of
	// them. ProblemCount counts all of them.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count"`
}

// Checkpoint says that a snapshot contains every change that was acknowledged before a time.
type Checkpoint struct {
	Snapshot layout.Name `json:"snapshot"`
	Time     time.Time   `json:"time"`
	// Request is the sequence number of the last call of Sync before Time.
	Request uint64 `json:"request,omitempty"`
	// Stop is the sequence number of the last request before Time in which a stopping registry
	// asked for a final round.
	Stop uint64 `json:"stop,omitempty"`
	// Problems lists the first items that the snapshot may lack, and ProblemCount counts all of
	// them.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count,omitempty"`
}

// maxReserved limits State.Reserved.
const maxReserved = 32

// StartBranch continues on a new branch, after all snapshots of the history.
func (s *State) StartBranch(branch string, h *layout.History) {
	s.Ancestors = slices.DeleteFunc(s.forks(h), func(fork layout.Name) bool { return len(h.Of(fork.Branch)) == 0 })
	s.Origin = layout.Name{}
	if s.HourBegan.IsZero() { // A restore must not age the history by an hour.
		s.HourBegan = h.HourBegan()
	}
	s.Branch = branch
	s.SupersededBy = ""
	s.EvictedProtected = false
	s.Sequence = max(s.Sequence, h.LastSequence())
	s.Reserved = nil
	s.Synced = Checkpoint{}
	s.Complete = layout.Name{}
}

// forks returns the ancestors of a branch that continues from the registry's present content.
func (s *State) forks(h *layout.History) []layout.Name {
	if !s.Origin.IsZero() {
		return append(h.Ancestors(s.Origin.Branch), s.Origin)
	}
	forks := slices.Clone(s.Ancestors)
	own := h.Of(s.Branch)
	if i := slices.IndexFunc(own, s.isForeign); i >= 0 {
		own = own[:i]
	}
	if len(own) > 0 {
		forks = append(forks, own[len(own)-1].Name)
	}
	return forks
}

// Successor returns the branch of another registry that has claimed the bucket, or "".
func (s *State) Successor(h *layout.History) string {
	if by := h.SupersededBy(s.Branch); by != "" {
		return by
	}
	// After very many claims, the only trace is that all snapshots of this branch have expired.
	if !s.Synced.Snapshot.IsZero() && len(h.Of(s.Branch)) == 0 {
		return h.WithTruncatedList()
	}
	return ""
}

// MayWrite reports whether the registry may change the bucket.
func (s *State) MayWrite() bool { return s.Restore == nil && !s.Drill && s.SupersededBy == "" }

// IsHourOver reports whether the next snapshot begins a new hour. A clock that was set back counts
// too, or else the hour would last until that clock had caught up.
func (s *State) IsHourOver(now time.Time) bool { return now.Sub(s.HourBegan).Abs() >= time.Hour }

// Reserve returns the name of the next snapshot. An hour counts only if the history has a snapshot
// of it, so that an outage of the bucket does not make the history expire.
func (s *State) Reserve(id string, now time.Time, h *layout.History) layout.Name {
	if len(h.Of(s.Branch)) == 0 {
		s.Opened = now.UTC()
	}
	next := s.Sequence + 1
	if hour := s.Sequence / layout.PerHour; s.IsHourOver(now) {
		s.HourBegan = now
		if hour <= h.LastSequence()/layout.PerHour {
			next = (hour + 1) * layout.PerHour
		}
	}
	s.Sequence = next
	name := layout.Name{Branch: s.Branch, Sequence: s.Sequence, ID: id}
	s.Reserved = append(slices.Clone(s.Reserved[max(0, len(s.Reserved)+1-maxReserved):]), name)
	return name
}

// IsShared reports whether another copy of this registry has written to its branch.
func (s *State) IsShared(h *layout.History) bool {
	return slices.ContainsFunc(h.Of(s.Branch), s.isForeign)
}

// isForeign reports whether another copy of this registry has written a snapshot of its branch.
func (s *State) isForeign(e layout.Entry) bool {
	return len(s.Reserved) == 0 || e.Sequence >= s.Reserved[0].Sequence && !slices.Contains(s.Reserved, e.Name)
}

// RequestSync records a request for a sync, and returns its number. No snapshot has served that
// number yet, even if the counter was lost.
func RequestSync(ctx context.Context, store *images.Store) (uint64, error) {
	saved, err := Load(ctx, store)
	if err != nil {
		return 0, err
	}
	return requestKey.Update(ctx, store, func(n *uint64) error { *n = max(*n, saved.Value.Synced.Request) + 1; return nil })
}

// LastRequest returns the number of the last call of RequestSync.
func LastRequest(ctx context.Context, store *images.Store) (uint64, error) {
	last, err := requestKey.Load(ctx, store)
	return last.Value, err
}
