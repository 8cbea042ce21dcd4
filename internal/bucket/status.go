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

// These are the states of a backup, ordered from the best to the worst.
const (
	// StateInSync means that all changes, except for those of the last two minutes (maxLag), can be
	// restored.
	StateInSync     State = "in sync"
	StateCatchingUp State = "catching up"
	// StateAttention means that the backup is running, but that some data cannot be backed up,
	// objects are missing, another registry also writes to the bucket, or the cleanup or the
	// eviction is failing.
	StateAttention State = "needs attention"
	StateFailing   State = "failing"
	// StateStopped means that no process is backing up the registry.
	StateStopped State = "stopped"
	// StateSuperseded means that another registry has claimed the bucket, or that this registry is
	// Behind. StateDrill means that this registry is a trial restore. The registry is read-only in
	// both states.
	StateSuperseded State = "superseded"
	StateDrill      State = "drill"
)

// States lists all states.
var States = []State{StateInSync, StateCatchingUp, StateAttention, StateFailing, StateStopped, StateSuperseded, StateDrill}

// maxLag is the greatest age of Status.Synced at which the backup still counts as in sync.
const maxLag = 2 * time.Minute

// Status describes the continuous backup to an S3 bucket.
type Status struct {
	URL string `json:"url"` // empty if the registry has never had a bucket
	// One of in sync, catching up, needs attention, failing, stopped, superseded, and drill.
	State  State  `json:"state"`
	Branch string `json:"branch,omitempty"`
	// Whether another copy of the registry is ahead. One of current, diverged, superseded, behind,
	// empty, and unfinished.
	Standing Standing `json:"standing"`
	// Differences says what the snapshots of other copies have that this registry lacks.
	Differences []Difference `json:"differences,omitempty"`
	// Whether a process is backing up the registry. Otherwise, the counts are outdated.
	Running bool `json:"running"`
	// The time up to which all changes can be restored.
	//
	// Snapshot or a later snapshot has all changes that were acknowledged before that time, except
	// for the data listed in Problems. Synced is zero until the first snapshot is complete.
	Synced   time.Time `json:"synced,omitzero"`
	Snapshot string    `json:"snapshot,omitempty"` // the snapshot that contains those changes
	// Whether the bucket has been listed. Otherwise, the next four counts are unknown.
	//
	// The bucket is listed again after each start and each Sync.
	Counted bool `json:"counted"`
	// The number of the bucket's blobs, including those that only old snapshots need.
	Blobs        int   `json:"blobs"`
	Bytes        int64 `json:"bytes"`
	PendingBlobs int   `json:"pending_blobs"`
	PendingBytes int64 `json:"pending_bytes"`
	// Whether some blobs may be only in the bucket.
	//
	// While it is true, the registry needs its bucket, and must not be downgraded to a version
	// without eviction.
	Evicts bool `json:"evicts"`
	// The number of blobs that are only in the bucket. It can include blobs that were removed or
	// pushed again during the last day.
	EvictedBlobs   int             `json:"evicted_blobs"`
	EvictedBytes   int64           `json:"evicted_bytes"`
	ReturningBlobs int             `json:"returning_blobs,omitempty"` // how many of the evicted blobs are being copied back to the disk
	Recovery       *state.Recovery `json:"recovery,omitempty"`        // present if the registry has recovered from the bucket by itself
	EvictionError  string          `json:"eviction_error,omitempty"`  // why blobs do not leave the disk, or do not return to it
	Error          string          `json:"error,omitempty"`           // why the backup makes no progress
	CleanupError   string          `json:"cleanup_error,omitempty"`   // why old snapshots and objects are not deleted
	// Which objects have disappeared from the bucket, and have not been uploaded again.
	//
	// Unless it is "", Snapshot may be incomplete.
	MissingObjects string `json:"missing_objects,omitempty"`
	// The first items that cannot be backed up.
	Problems     []images.Problem `json:"problems,omitempty"`
	ProblemCount int              `json:"problem_count"` // the number of all such items, which can exceed the length of problems
	// The branches of other copies of the registry.
	OpenBranches []string `json:"open_branches,omitempty"`
	// SupersededBranches lists the superseded branches that have snapshots outside this registry's
	// own history. The newest snapshots of such a branch stay until an operator drops them.
	SupersededBranches []string `json:"superseded_branches,omitempty"`
	ReadOnly           string   `json:"read_only,omitempty"` // why the registry refuses changes

	historyUnknown bool // state.State.HistoryUnknown

	sync, stop     progress
	withheld       state.Withheld
	withheldImages state.WithheldImages
	owner          presence
	isClaimed      bool   // another registry has claimed the bucket
	isChecked      bool   // the leader has finished its first round
	id             string // the backup's ID; "" until the registry has accepted this bucket
}

// IsRolledBack reports whether the registry is Behind its own history, as on an older disk.
func (s Status) IsRolledBack() bool { return s.Standing == Behind && !s.isClaimed }

// progress tracks one kind of numbered request: either sync requests, or stop requests (for a final
// backup). attempted is the last request for which a round has run, and served is the last request
// whose data is completely backed up.
type progress struct{ attempted, served uint64 }

const reportRecord state.Key[report] = "bucket:report"

// report is the record that the process running the backup writes periodically. It serves as that
// process's lease, and holds the parts of the status that only that process knows.
type report struct {
	// URL is the bucket that the lease holder is configured to use. The holder may not have
	// connected to it yet.
	URL     string    `json:"url,omitempty"`
	Holder  string    `json:"holder,omitempty"`
	Renewed time.Time `json:"renewed"`
	// Request is the number of the last sync request that was made before the last round began.
	Request uint64 `json:"request,omitempty"`
	// Stop is the number of the last request for a final backup that a stopping process made before
	// the last round began.
	Stop uint64 `json:"stop,omitempty"`
	// Checked is true once the lease holder has finished its first backup round.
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

	Differences []Difference `json:"differences,omitempty"`
	Owner       presence     `json:"owner,omitempty"`
}

// isLeased reports whether a process has renewed the lease recently, and so is presumably running
// the backup. A renewal time that is leaseDuration or more in the future counts as expired, so that
// a wrong clock cannot block the backup.
func (r *report) isLeased(now time.Time) bool {
	return r.Holder != "" && now.Sub(r.Renewed).Abs() < leaseDuration
}

var (
	errSuperseded = errors.New(`this registry is read-only, because another one has claimed its bucket; ` +
		`use that registry, or give this one another prefix; ` +
		`only if that claim was a mistake, run "bucket claim" here, which makes the other registry read-only`)
	errDrill = errors.New(`this registry is read-only, because it was restored with --drill; ` +
		`to make it replace the original, which then becomes read-only, run "bucket claim"`)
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
	return readStatusWith(ctx, store, now, nil)
}

// readStatusWith passes hasBackup to classifyStore, as evidence.hasBackup.
func readStatusWith(ctx context.Context, store *images.Store, now time.Time, hasBackup func() (bool, error)) (Status, error) {
	// Read the leader's report before the backup's state. A round saves the state first and the
	// report afterwards, so this order never combines the report of a finished round with the state
	// from before that round.
	last, err := reportRecord.Load(ctx, store)
	if err != nil {
		return Status{}, err
	}
	beat := readHeartbeat(ctx, store, &last.Value)
	saved, err := state.Load(ctx, store)
	if err != nil {
		return Status{}, err
	}
	r, st := &last.Value, &saved.Value
	beat.applyTo(r, &st.Synced)
	s := Status{
		URL: cmp.Or(r.URL, st.URL), Running: r.isLeased(now), Branch: st.Branch, Synced: st.Synced.Time, Snapshot: st.Synced.Snapshot.String(),
		Problems: st.Synced.Problems, ProblemCount: st.Synced.ProblemCount,
		sync: progress{attempted: r.Request, served: st.Synced.Request}, stop: progress{attempted: r.Stop, served: st.Synced.Stop},
		Counted: r.Counted, Blobs: r.Blobs, Bytes: r.Bytes, PendingBlobs: r.PendingBlobs, PendingBytes: r.PendingBytes,
		Error: r.Error, CleanupError: r.CleanupError, OpenBranches: r.Open, SupersededBranches: r.Superseded,
	}
	s.Standing, err = classifyStore(ctx, store, evidence{State: st, open: r.Open, hasBackup: hasBackup})
	if err != nil {
		return Status{}, err
	}
	if s.Standing == Empty {
		s.ReadOnly = errEmptied.Error()
	}
	repairs, err := state.RepairsRecord.Load(ctx, store)
	if err != nil {
		return Status{}, err
	}
	s.MissingObjects = repairs.Value.StillMissing(st)
	s.withheld = st.Withheld
	s.withheldImages = st.WithheldImages
	s.owner = r.Owner
	s.isChecked = r.Checked
	s.id = st.ID
	s.isClaimed = st.SupersededBy != ""
	s.Differences = r.Differences
	s.Recovery = st.Recovery
	s.historyUnknown = st.HistoryUnknown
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
	if s.URL != st.URL {
		// The bucket's URL has changed, so the stored progress describes the previous bucket.
		s.Synced, s.Snapshot = time.Time{}, ""
		s.id = ""
	}
	switch {
	case st.Restore != nil:
		err := unfinishedRestore(st)
		s.State = StateFailing
		s.Error = err.Error()
		s.ReadOnly = ErrUnfinished.Error()
		return s, err
	case st.Drill:
		s.State = StateDrill
		s.ReadOnly = errDrill.Error()
		s.Error = ""
	case st.SupersededBy != "", st.Behind:
		s.State = StateSuperseded
		s.ReadOnly = errSuperseded.Error()
		if st.Behind {
			s.ReadOnly = errBehind.Error()
		}
		if st.Behind && r.Owner == ownerGone {
			s.ReadOnly += `, such as "bucket claim" to keep this copy`
		}
		s.Error = ""
		s.OpenBranches = nil
	case !s.Running:
		s.State = StateStopped
	case s.Error != "":
		s.State = StateFailing
	case s.ProblemCount > 0 || s.MissingObjects != "" || len(s.OpenBranches) > 0 || s.CleanupError != "" || s.EvictionError != "":
		s.State = StateAttention
	case !r.Checked || s.Synced.IsZero() || now.Sub(s.Synced).Abs() > maxLag:
		s.State = StateCatchingUp
	default:
		s.State = StateInSync
	}
	return s, nil
}

// Advice returns one line for each problem of the backup. Some lines also say how to fix the
// problem.
func (s Status) Advice() (lines []string) {
	for _, d := range s.Differences {
		lines = append(lines, d.String())
		if d.LeftBehind && s.ReadOnly == "" {
			lines = append(lines, d.Remedy(s.URL))
		}
		if d.Repeat.Count > 0 {
			lines = append(lines, "the branch lacks decisions of this copy; repeat them on the registry that replaces it: "+d.quoteRepeat())
		}
	}
	if s.ReadOnly != "" {
		return append(lines, s.ReadOnly)
	}
	if s.State == StateStopped {
		lines = append(lines, "no process is backing up this registry; start it with its bucket")
	}
	if s.Error != "" {
		lines = append(lines, s.Error)
	}
	if s.MissingObjects != "" {
		lines = append(lines, fmt.Sprintf("objects have disappeared from the bucket (%s); %s", s.MissingObjects, refillAdvice))
	}
	if len(s.OpenBranches) > 0 {
		lines = append(lines, fmt.Sprintf(`another registry, or this one before a rollback, wrote the branch %s; `+
			`give a staging copy another prefix; nothing expires until you run "bucket claim" on the registry that keeps this prefix`,
			strings.Join(s.OpenBranches, " and ")))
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
