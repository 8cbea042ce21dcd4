package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// State summarizes a backup.
type State string

// The states, from the best to the worst.
const (
	// StateInSync means that everything up to a recent time can be restored.
	StateInSync     State = "in sync"
	StateCatchingUp State = "catching up"
	// StateAttention means that the backup continues, but has problems, open branches of other
	// registries, or a failing cleanup.
	StateAttention State = "needs attention"
	StateFailing   State = "failing"
	// StateStopped means that no process is backing up the registry.
	StateStopped State = "stopped"
	// StateSuperseded and StateDrill make the registry read-only.
	StateSuperseded State = "superseded"
	StateDrill      State = "drill"
)

// States lists all states.
var States = []State{StateInSync, StateCatchingUp, StateAttention, StateFailing, StateStopped, StateSuperseded, StateDrill}

// maxLag is the lag up to which a backup is in sync.
const maxLag = 2 * time.Minute

// Status describes a backup.
type Status struct {
	URL    string `json:"url"` // empty if the registry has never had a bucket
	State  State  `json:"state"`
	Branch string `json:"branch,omitempty"`
	// Running reports whether a process holds the lease. Otherwise, the counts are outdated.
	Running bool `json:"running"`
	// Synced is the time up to which all acknowledged changes can be restored from Snapshot or a
	// later snapshot, apart from Problems. It is zero until the first snapshot is complete.
	Synced   time.Time `json:"synced,omitzero"`
	Snapshot string    `json:"snapshot,omitempty"`
	// Counted reports whether the next four fields are known. That needs a listing of the bucket,
	// which each start and each Sync repeats.
	Counted bool `json:"counted"`
	// Blobs and Bytes count the bucket's blobs, including those that only old snapshots need.
	Blobs        int   `json:"blobs"`
	Bytes        int64 `json:"bytes"`
	PendingBlobs int   `json:"pending_blobs"`
	PendingBytes int64 `json:"pending_bytes"`
	// Evicts reports whether some blobs may be only in the bucket. While it is true, the registry
	// needs its bucket, and must not be downgraded to a version without eviction.
	Evicts bool `json:"evicts"`
	// EvictedBlobs and EvictedBytes count those blobs. They can include blobs that were removed or
	// pushed again during the last day.
	EvictedBlobs int   `json:"evicted_blobs"`
	EvictedBytes int64 `json:"evicted_bytes"`
	// ReturningBlobs is how many of those blobs are being copied back to the disk.
	ReturningBlobs int `json:"returning_blobs,omitempty"`
	// Recovery is set if the registry has recovered from the bucket by itself.
	Recovery *state.Recovery `json:"recovery,omitempty"`
	// EvictionError is the reason why blobs do not leave the disk, or do not return to it.
	EvictionError string `json:"eviction_error,omitempty"`
	// Error is the reason why the backup makes no progress.
	Error string `json:"error,omitempty"`
	// CleanupError is the reason why old snapshots and objects are not deleted.
	CleanupError string `json:"cleanup_error,omitempty"`
	// Problems lists the first items that cannot be backed up, and ProblemCount counts all of them.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count"`
	// OpenBranches lists the open branches of other copies of the registry.
	OpenBranches []string `json:"open_branches,omitempty"`
	// SupersededBranches lists the branches with snapshots that do not lead to this registry's
	// branch. The last of those snapshots stay until they are dropped.
	SupersededBranches []string `json:"superseded_branches,omitempty"`
	// ReadOnly is the reason why the registry must refuse changes, or "".
	ReadOnly string `json:"read_only,omitempty"`

	sync, stop progress
}

// progress holds the numbers of the last request that a round has attempted, and of the last one
// that a checkpoint has served.
type progress struct{ attempted, served uint64 }

const reportRecord state.Key[report] = "bucket:report"

// report is the lease, and the part of the status that only the leaseholder knows.
type report struct {
	URL     string    `json:"url,omitempty"` // the holder's bucket, which it may not have reached yet
	Holder  string    `json:"holder,omitempty"`
	Renewed time.Time `json:"renewed"`
	// Request is the number of the last call of Sync before the last round.
	Request uint64 `json:"request,omitempty"`
	// Stop is the same for the requests of stopping processes.
	Stop uint64 `json:"stop,omitempty"`
	// Checked is true once the holder has finished a round.
	Checked       bool     `json:"checked,omitempty"`
	Error         string   `json:"error,omitempty"`
	CleanupError  string   `json:"cleanup_error,omitempty"`
	EvictionError string   `json:"eviction_error,omitempty"`
	Counted       bool     `json:"counted,omitempty"`
	Blobs         int      `json:"blobs"`
	Bytes         int64    `json:"bytes"`
	PendingBlobs  int      `json:"pending_blobs"`
	PendingBytes  int64    `json:"pending_bytes"`
	Open          []string `json:"open,omitempty"`
	Superseded    []string `json:"superseded,omitempty"`
}

// isLeased reports whether the status can rely on a running leader. A renewal in the future proves
// nothing.
func (r *report) isLeased(now time.Time) bool {
	return r.Holder != "" && now.Sub(r.Renewed).Abs() < leaseDuration
}

var (
	errSuperseded = errors.New(`this registry is read-only, because another one has claimed its bucket; ` +
		`use that registry, or run "bucket claim" here to take the bucket back`)
	errDrill = errors.New(`this registry is read-only, because it was restored with --drill; ` +
		`to make it replace the original, run "bucket claim"`)
)

// checkWriter returns an error if the registry must not write to the bucket.
func checkWriter(s *state.State) error {
	switch {
	case s.Restore != nil:
		return unfinishedRestore(s)
	case s.Drill:
		return errDrill
	}
	return nil
}

// ReadStatus returns the status from the registry's records. It does not contact the bucket.
func ReadStatus(ctx context.Context, store *images.Store) (Status, error) {
	return readStatus(ctx, store, time.Now())
}

func readStatus(ctx context.Context, store *images.Store, now time.Time) (Status, error) {
	// The state is saved before the report of the same round, so this order never shows a finished
	// round together with an older state.
	last, err := reportRecord.Load(ctx, store)
	if err != nil {
		return Status{}, err
	}
	saved, err := state.Load(ctx, store)
	if err != nil {
		return Status{}, err
	}
	r, st := &last.Value, &saved.Value
	s := Status{
		URL: cmp.Or(r.URL, st.URL), Running: r.isLeased(now), Branch: st.Branch, Synced: st.Synced.Time, Snapshot: st.Synced.Snapshot.String(),
		Problems: st.Synced.Problems, ProblemCount: st.Synced.ProblemCount,
		sync: progress{attempted: r.Request, served: st.Synced.Request}, stop: progress{attempted: r.Stop, served: st.Synced.Stop},
		Counted: r.Counted, Blobs: r.Blobs, Bytes: r.Bytes, PendingBlobs: r.PendingBlobs, PendingBytes: r.PendingBytes,
		Error: r.Error, CleanupError: r.CleanupError, OpenBranches: r.Open, SupersededBranches: r.Superseded,
	}
	s.Recovery = st.Recovery
	s.Evicts = st.Evicts
	s.EvictionError = r.EvictionError
	if st.Evicts {
		n, err := evict.Count(ctx, store)
		if err != nil {
			return Status{}, err
		}
		s.EvictedBlobs, s.EvictedBytes = n.Blobs, n.Bytes
		s.ReturningBlobs = n.Returning
	}
	if s.URL != st.URL { // The state describes the previous bucket.
		s.Synced, s.Snapshot = time.Time{}, ""
	}
	switch {
	case st.Restore != nil:
		return s, unfinishedRestore(st)
	case st.Drill:
		s.State = StateDrill
		s.ReadOnly = errDrill.Error()
		s.Error = ""
	case st.SupersededBy != "":
		s.State = StateSuperseded
		s.ReadOnly = errSuperseded.Error()
		s.Error = ""
		s.OpenBranches = nil
	case !s.Running:
		s.State = StateStopped
	case s.Error != "":
		s.State = StateFailing
	case s.ProblemCount > 0 || len(s.OpenBranches) > 0 || s.CleanupError != "" || s.EvictionError != "":
		s.State = StateAttention
	case !r.Checked || s.Synced.IsZero() || now.Sub(s.Synced).Abs() > maxLag:
		s.State = StateCatchingUp
	default:
		s.State = StateInSync
	}
	return s, nil
}

// Advice returns a line for each problem, with the remedy if there is one.
func (s Status) Advice() (lines []string) {
	if s.ReadOnly != "" {
		return []string{s.ReadOnly}
	}
	if s.State == StateStopped {
		lines = append(lines, "no process is backing up this registry; start it with its bucket")
	}
	if s.Error != "" {
		lines = append(lines, s.Error)
	}
	if len(s.OpenBranches) > 0 {
		lines = append(lines, fmt.Sprintf(`another registry, or this one before a rollback, wrote the branch %s; `+
			`nothing expires until you run "bucket claim" on the registry that is to be kept`, strings.Join(s.OpenBranches, " and ")))
	}
	for _, p := range s.Problems {
		lines = append(lines, "cannot back up "+p.String())
	}
	if n := s.ProblemCount - len(s.Problems); n > 0 {
		lines = append(lines, fmt.Sprintf("%d more items cannot be backed up; fsck lists them", n))
	}
	if s.EvictionError != "" {
		lines = append(lines, "layers are not moving between the disk and the bucket: "+s.EvictionError)
	}
	if s.CleanupError != "" {
		lines = append(lines, "old backups are not being deleted: "+s.CleanupError)
	}
	return lines
}
