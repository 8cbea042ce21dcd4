package bucket

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// The backup keeps these records as tool state, which versions without a bucket ignore.
const (
	stateRecord   = "bucket:state"   // state
	reportRecord  = "bucket:report"  // report
	requestRecord = "bucket:request" // the number of the last call of Sync
	uploadsRecord = "bucket:uploads" // the unfinished multipart uploads
	surveyRecord  = "bucket:survey"  // survey
)

// state is the registry's relation to its bucket. It is copied and rolled back with the images.
type state struct {
	URL string `json:"url,omitempty"`
	ID  string `json:"id,omitempty"` // see layout.Bucket.ID

	Branch     string   `json:"branch,omitempty"`
	Supersedes []string `json:"supersedes,omitempty"`
	// SupersededBy is the branch of another registry that has claimed the bucket.
	SupersededBy string `json:"superseded_by,omitempty"`
	// Reserved holds the last names that this registry has reserved on its branch, oldest first.
	Reserved  []layout.Name `json:"reserved,omitempty"`
	Sequence  uint64        `json:"sequence,omitempty"`
	HourBegan time.Time     `json:"hour_began,omitzero"` // see layout.PerHour

	// Synced is the last snapshot whose uploads have finished, and Complete is the last such
	// snapshot without problems. Neither expires.
	Synced   checkpoint  `json:"synced,omitzero"`
	Complete layout.Name `json:"complete,omitzero"`

	// Evicts is set before the first eviction, and cleared when no evicted record is left.
	Evicts bool `json:"evicts,omitempty"`

	// Drill marks a restored copy that must never write to the bucket.
	Drill bool `json:"drill,omitempty"`
	// Restore is set until a restore into this store has finished.
	Restore *restoreState `json:"restore,omitempty"`
}

// checkpoint says that a snapshot contains every change that was acknowledged before a time.
type checkpoint struct {
	Snapshot layout.Name `json:"snapshot"`
	Time     time.Time   `json:"time"`
	// Request is the number of the last call of Sync before that time.
	Request uint64 `json:"request,omitempty"`
	// Problems lists the first items that the snapshot may lack, and ProblemCount counts all of
	// them.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count,omitempty"`
}

const (
	maxReserved = 32
	maxProblems = 20
)

// startBranch continues on a new branch, after all snapshots of the history.
func (s *state) startBranch(branch string, h *layout.History) {
	s.Branch = branch
	s.SupersededBy = ""
	s.Sequence = max(s.Sequence, h.LastSequence())
	s.Reserved = nil
	s.Synced = checkpoint{}
	s.Complete = layout.Name{}
}

// mayWrite reports whether the registry may change the bucket.
func (s *state) mayWrite() bool { return s.Restore == nil && !s.Drill && s.SupersededBy == "" }

// isHourOver reports whether the next snapshot begins a new hour. A clock that was set back counts
// too, or else the hour would last until that clock had caught up.
func (s *state) isHourOver(now time.Time) bool { return now.Sub(s.HourBegan).Abs() >= time.Hour }

// reserve returns the name of the next snapshot. An hour counts only if the history has a snapshot
// of it, so that an outage of the bucket does not make the history expire.
func (s *state) reserve(id string, now time.Time, h *layout.History) layout.Name {
	next := s.Sequence + 1
	if hour := s.Sequence / layout.PerHour; s.isHourOver(now) {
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

// isShared reports whether another copy of this registry has written to its branch.
func (s *state) isShared(h *layout.History) bool {
	return slices.ContainsFunc(h.Of(s.Branch), func(e layout.Entry) bool {
		return len(s.Reserved) == 0 || e.Sequence >= s.Reserved[0].Sequence && !slices.Contains(s.Reserved, e.Name)
	})
}

// record is a small value in JSON that changes only by compare-and-swap.
type record[T any] struct {
	value   T
	name    string
	store   *images.Store
	version *format.Record // nil if the record has never existed
}

func load[T any](ctx context.Context, store *images.Store, name string) (*record[T], error) {
	rec, err := store.DB().Records().Read(ctx, db.ToolStateKey(name))
	r := &record[T]{name: name, store: store, version: rec}
	if err == nil && db.Visible(rec) {
		if err = json.Unmarshal(rec.Inline, &r.value); err != nil {
			err = fmt.Errorf("record %s: %w", rec.Name, err)
		}
	}
	return r, err
}

// save stores the value. It fails with kv.ErrStale if the record has changed since load or save.
// After any failure, the record must be loaded again.
func (r *record[T]) save(ctx context.Context) error {
	content, err := json.Marshal(r.value)
	if err != nil {
		return err
	}
	ctx, cancel := r.store.DB().DetachFreeing(ctx) // The backup must go on when the disk is full.
	defer cancel()
	records := r.store.DB().Records()
	next := &format.Record{State: format.StateLive, Timestamp: r.timestamp().Next(), Mtime: records.Now(), Name: db.ToolStateKey(r.name), Inline: content}
	if err := records.Replace(ctx, next, r.version); err != nil {
		return err
	}
	r.version = next
	return nil
}

// timestamp identifies the version of the record.
func (r *record[T]) timestamp() format.Timestamp {
	if r.version == nil {
		return 0
	}
	return r.version.Timestamp
}

// update loads, changes, and saves a record, and starts again if another process was faster.
func update[T any](ctx context.Context, store *images.Store, name string, change func(*T) error) (value T, err error) {
	for range 10 {
		r, failed := load[T](ctx, store, name)
		if failed == nil {
			failed = change(&r.value)
		}
		if failed != nil {
			return r.value, failed
		}
		if err = r.save(ctx); !errors.Is(err, kv.ErrStale) {
			return r.value, err
		}
	}
	return value, fmt.Errorf("record %s keeps changing; try again: %w", name, err)
}
