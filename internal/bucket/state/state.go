// Package state stores what a registry knows about its backup, in the registry's own records.
// Package bucket defines the terms, such as checkpoint, sync, claim, and fork.
package state

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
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

// Update applies change to the state of the backup, and retries if another process changes the
// state concurrently.
func Update(ctx context.Context, store *images.Store, change func(*State) error) (State, error) {
	return stateKey.Update(ctx, store, change)
}

// State is what a registry knows about its backup. It is stored with the images, so a copy or a
// rollback of the data directory also copies or rolls back the State.
type State struct {
	URL string `json:"url,omitempty"`
	ID  string `json:"id,omitempty"` // the backup's random ID, from registry.json

	Branch string `json:"branch,omitempty"`
	layout.Lineage
	// Origin is the snapshot from which the registry was restored. It is cleared when the registry
	// starts its own branch.
	Origin layout.Name `json:"origin,omitzero"`
	// SupersededBy is the branch of another registry that has claimed the bucket.
	SupersededBy string `json:"superseded_by,omitempty"`
	// Behind means that the registry found changes in the bucket that it lacked when it started. It
	// writes no snapshots until it claims the bucket, so that an empty registry can still recover
	// from the newer ones.
	Behind bool `json:"behind,omitempty"`
	// Withheld holds the tokens and exceptions that a registry refuses while it is Behind.
	Withheld Withheld `json:"withheld,omitzero"`
	// WithheldImages holds the blocked and purged content that it refuses meanwhile.
	WithheldImages WithheldImages `json:"withheld_images,omitzero"`
	// EvictedProtected records that this registry has written its final snapshot. A superseded
	// registry writes that snapshot to keep its evicted blobs in the bucket. If an operator later
	// drops the snapshot, the flag keeps the registry from writing it again.
	EvictedProtected bool `json:"evicted_protected,omitempty"`
	// Reserved holds the names of the latest snapshots that this registry has written or tried to
	// write on its branch, oldest first. If the branch has a recent snapshot with any other name,
	// that snapshot comes from another copy of the registry.
	Reserved []layout.Name `json:"reserved,omitempty"`
	Sequence uint64        `json:"sequence,omitempty"`
	// HourBegan is when the current hour began. The age of snapshots is counted in hours that the
	// registry has been running, and each hour has its own range of sequence numbers (see Reserve).
	HourBegan time.Time `json:"hour_began,omitzero"`

	// Synced is the checkpoint of the last snapshot whose blobs have all been uploaded. That
	// snapshot never expires.
	Synced Checkpoint `json:"synced,omitzero"`
	// Complete is the last snapshot that reached Synced without any Checkpoint.Problems, so no data
	// was left out of it. That snapshot never expires either.
	Complete layout.Name `json:"complete,omitzero"`

	// Evicts is set before the first blob is evicted. It is cleared once eviction has been turned
	// off and no evicted blob is left, or when an unfinished restore is erased.
	Evicts bool `json:"evicts,omitempty"`

	// Drill marks a restored copy that must never write to the bucket.
	Drill bool `json:"drill,omitempty"`
	// HistoryUnknown marks a registry that was restored without a configuration file, and has not
	// run with bucket.history since.
	HistoryUnknown bool `json:"history_unknown,omitempty"`
	// AnsweredFrom is the URL of a bucket whose owner has answered this registry's roll call.
	AnsweredFrom string `json:"answered_from,omitempty"`
	// Restore is set while a restore into this store is running or has been interrupted.
	Restore *Restore `json:"restore,omitempty"`
	// Recovery is set if an automatic recovery has filled this store.
	Recovery *Recovery `json:"recovery,omitempty"`
}

// Restore marks a store that a restore has begun to fill.
type Restore struct {
	Snapshot layout.Name `json:"snapshot"`
	// MustErase means that the restore cannot be resumed. The store must be erased before the
	// restore starts again.
	MustErase bool `json:"must_erase,omitempty"`
	// WithoutConfig means that the restore runs without a configuration file.
	WithoutConfig bool `json:"without_config,omitempty"`
}

// Recovery describes a restore from the bucket that a registry ran by itself when it started empty.
type Recovery struct {
	Time     time.Time   `json:"time"` // when the recovery finished
	Snapshot layout.Name `json:"snapshot"`
	// The time of the snapshot.
	Taken time.Time `json:"taken"`
	// The first images that were left out.
	//
	// The list includes the tags that were reset to earlier images as a result. ProblemCount is the
	// total number of such problems.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count"`
	// Whether the previous registry is known not to have stopped in order.
	Unclean bool `json:"unclean,omitempty"`
}

// Checkpoint states that Snapshot contains every change that was acknowledged before Time.
type Checkpoint struct {
	Snapshot layout.Name `json:"snapshot"`
	Time     time.Time   `json:"time"`
	// Request is the number of the last request for a sync (see RequestSync) that was made before
	// Time. The checkpoint fulfills that request and all earlier ones.
	Request uint64 `json:"request,omitempty"`
	// Stop is the number of the last request for a final backup that was made before Time. A
	// process makes such a request when it shuts down. The checkpoint fulfills that request and all
	// earlier ones.
	Stop uint64 `json:"stop,omitempty"`
	// Problems lists the first few manifests, tags, or other data that were unreadable, and that
	// the snapshot may therefore lack. ProblemCount is the total number of such problems.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count,omitempty"`
}

// maxReserved is the maximum number of snapshot names in State.Reserved.
const maxReserved = 32

// StartBranch switches the state to a new branch, whose sequence numbers are higher than those of
// all snapshots in h.
func (s *State) StartBranch(branch string, h *layout.History) {
	s.Ancestors = slices.DeleteFunc(s.forks(h), func(fork layout.Name) bool { return len(h.Of(fork.Branch)) == 0 })
	s.Origin = layout.Name{}
	// A restored registry has no HourBegan yet, so take it from the backup. If it stayed zero,
	// Reserve would begin a new hour at once, and every existing snapshot would count as one hour
	// older.
	if s.HourBegan.IsZero() {
		s.HourBegan = h.HourBegan()
	}
	s.Branch = branch
	s.SupersededBy = ""
	s.CatchUp()
	s.EvictedProtected = false
	s.Sequence = max(s.Sequence, h.LastSequence())
	s.Reserved = nil
	s.Synced = Checkpoint{}
	s.Complete = layout.Name{}
}

// forks returns the Ancestors list for a new branch: the snapshots at which the registry's history
// moved from one branch to the next, oldest first. The last entry is the snapshot from which the
// new branch continues. For a restored registry, that is Origin. Otherwise, it is the last snapshot
// that this registry wrote on its current branch before any other copy wrote there.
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

// Successor returns the branch of the registry that has taken the bucket over from this registry,
// or "" if there has been no takeover.
func (s *State) Successor(h *layout.History) string {
	if by := h.SupersededBy(s.Branch); by != "" {
		return by
	}
	// A takeover is still possible, because a Supersedes list has a limited length, and this branch
	// may have dropped off it. Assume so if two conditions hold: this branch once had snapshots but
	// has none now, and an open branch has a full Supersedes list.
	if !s.Synced.Snapshot.IsZero() && len(h.Of(s.Branch)) == 0 {
		return h.WithTruncatedList()
	}
	return ""
}

// MayWrite reports whether the registry may change the bucket.
func (s *State) MayWrite() bool {
	return s.Restore == nil && !s.Drill && s.SupersededBy == "" && !s.Behind
}

// CatchUp records that the registry is no longer Behind.
func (s *State) CatchUp() {
	s.Behind = false
	s.Withheld = Withheld{}
	s.WithheldImages = nil
}

// IsReplacedBy reports whether a rival takes the place of this registry, whose own last changes
// can then no longer reach the bucket.
func (s *State) IsReplacedBy(rival layout.Name) bool {
	return !s.MayWrite() && !slices.Contains(s.LeftBehind, rival.Branch)
}

// Rivals returns the snapshots that may have changes that this registry lacks: the newest one that
// another copy has written to each open branch, and to each branch in LeftBehind.
func (s *State) Rivals(h *layout.History) (rivals []layout.Name) {
	for _, branch := range distinct.Sorted(h.Open(), s.LeftBehind, []string{s.Branch}) {
		theirs := slices.DeleteFunc(h.Of(branch), func(e layout.Entry) bool {
			return s.Inherits(e.Name) || branch == s.Branch && !s.isForeign(e)
		})
		if len(theirs) > 0 {
			rivals = append(rivals, theirs[len(theirs)-1].Name)
		}
	}
	return rivals
}

// IsHourOver reports whether an hour has passed since HourBegan. Reserve uses it to decide when to
// start a new range of sequence numbers.
//
// IsHourOver is also true if now is an hour or more before HourBegan, which means that the clock
// was set back. Otherwise, the hour would not end until the clock had caught up.
func (s *State) IsHourOver(now time.Time) bool { return now.Sub(s.HourBegan).Abs() >= time.Hour }

// Reserve chooses the name of the next snapshot, and adds it to s.Reserved.
//
// Each hour that the registry runs has its own range of sequence numbers (see layout.PerHour).
// Moving to the next range therefore makes all existing snapshots one hour older, and brings them
// closer to expiry.
func (s *State) Reserve(id string, now time.Time, h *layout.History) layout.Name {
	if len(h.Of(s.Branch)) == 0 {
		s.Opened = now.UTC()
	}
	next := s.Sequence + 1
	if hour := s.Sequence / layout.PerHour; s.IsHourOver(now) {
		s.HourBegan = now
		// Move to the next range only if a snapshot of the current range has reached the bucket.
		// Otherwise, a long outage of the bucket would age the existing snapshots, and they would
		// expire as soon as the outage ended.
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

// isForeign reports whether a snapshot on this registry's branch was written by another copy of the
// registry.
func (s *State) isForeign(e layout.Entry) bool {
	return len(s.Reserved) == 0 || e.Sequence >= s.Reserved[0].Sequence && !slices.Contains(s.Reserved, e.Name)
}

// RequestSync asks for a full comparison of the registry with the bucket, and returns the number of
// this request. The number comes from a stored counter. Even if that counter was lost, the number
// is higher than that of the last fulfilled request, so the new request never appears to be
// fulfilled already.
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
