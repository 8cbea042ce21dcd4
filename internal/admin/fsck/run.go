// Package fsck checks a registry's storage, even while the registry serves. Fsck is a consistency
// check that finds leftovers of crashes and references to missing content. Scrub is an anti-entropy
// repair that compares the replicas. Merge rebalances records after nodes have joined or left.
// Repair combines them with the backup, and names the images that are lost.
//
// This package controls the order of the checks, their rate, the progress, and the report. The
// individual records are examined and repaired by three other packages: check, driverfs, and
// integrity. Only those packages decide to remove data.
package fsck

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// Options configure a run. The zero value of each field selects its default.
type Options struct {
	// DryRun reports findings without repairing them.
	DryRun bool
	// Grace protects writes in progress: data counts as the leftover of a crash only if it has been
	// unchanged for this long. The default and minimum is store.MinContentGrace. Offline declares
	// that nothing is writing to the storage, and so turns the grace period off.
	Grace   time.Duration
	Offline bool
	// Digests makes Fsck read every blob and compare it with its digest.
	Digests bool
	// Bucket opens the S3 bucket if a run finds evicted or damaged blobs. By default, Fsck checks
	// only the sizes of evicted blobs. With Download, it reads them and verifies their digests.
	Bucket   func(*images.Store) (Bucket, error)
	Download bool
	// Images must hold the options with which the registries on this storage run.
	Images images.Options
	// The next four fields control Merge:
	//
	//   - AllNamespaces moves all records in the Elliptics groups, including those of other
	//     namespaces and other programs.
	//   - Gone declares that the currently unreachable nodes will never return.
	//   - GoneNodes, unless it is empty, restricts Gone to the nodes with these addresses.
	//   - Leaving lists the addresses of nodes to empty, so that they can be removed.
	AllNamespaces bool
	Gone          bool
	GoneNodes     []string
	Leaving       []string
	// Consent applies only to Scrub and Repair, and only if every node is reachable.
	Consent check.Consent
	// Parallel is the number of concurrent checks; default 4. Each check holds up to two chunks in
	// memory.
	Parallel int
	// Rate is the maximum read rate in bytes per second; 0: unlimited.
	Rate int64
	// Rename gives RewriteFuture the new name of a list whose name contains a future time. Such
	// lists exist because garbage collection names each list of pending work after the time when
	// the work is due. If Rename is nil, lists keep their names.
	Rename func(list string) string
	// State is the path of a checkpoint file for resuming an interrupted run, or "" for none. A
	// run that skips an unreachable group neither reads nor writes the file.
	State string
	// Found is called for each finding, one at a time. Findings that the bucket may repair come
	// last.
	Found func(check.Finding)
	// Progress is called regularly, one call at a time.
	Progress func(Progress)
	// Now returns the time. Default: time.Now.
	Now func() time.Time

	// Repair sets these fields for its steps. usesReserve lets a run write to a full disk, except
	// for the blobs that it fetches from the bucket.
	isRepairStep bool
	chunks       *chunkFilter
	usesReserve  bool

	// These fields are for tests. slices is the number of equal parts into which a run divides the
	// key space; 0 selects the number automatically. showAll reports every progress update.
	slices  int
	showAll bool
}

// acceptsLoss reports whether the run may discard unreadable data, or previews that in a dry run.
func (o *Options) acceptsLoss() bool { return o.Consent == check.DiscardUnreadable }

const (
	maxFindings     = 10_000
	defaultParallel = 4
)

// run holds the state of a check of the entire storage while the check is in progress.
type run struct {
	opt     Options
	records *store.Records
	skipped map[uint32]error // the unreachable groups that the field records omits, with the reasons
	files   *driverfs.FS
	checker *driverfs.Checker
	// registry and integrity are set only in a run of Fsck. Otherwise they are nil.
	registry  *images.Store
	integrity *integrity.Checker
	limiter   *throttle.Limiter
	census    check.Census
	state     *state

	mu       sync.Mutex
	result   Report
	progress Progress
	work     work
	read     int64
	shownAt  time.Time
}

func newRun(ctx context.Context, s *backend.Storage, command string, opt Options) (*run, error) {
	if opt.Parallel == 0 {
		opt.Parallel = defaultParallel
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	if opt.Grace == 0 {
		opt.Grace = store.MinContentGrace
	}
	if opt.Offline {
		opt.Grace = 0
	} else if opt.Grace < store.MinContentGrace {
		return nil, fmt.Errorf("a grace period of %s is too short while a registry runs: at least %s is needed; if no registry is running, add --offline", opt.Grace, store.MinContentGrace)
	}
	r := &run{opt: opt, records: s.Store()}
	r.result = Report{Command: command, DryRun: opt.DryRun, Begun: opt.Now().UTC(), Problems: make(map[check.Problem]int), Findings: []check.Finding{}, Unreachable: s.UnreachableNodes(ctx)}
	skipsBadGroups := command == "fsck" || command == "scrub"
	if skipsBadGroups && !opt.acceptsLoss() {
		if err := r.skipUnreachable(ctx); err != nil {
			return nil, err
		}
	}
	r.files = driverfs.New(r.records)
	r.limiter = throttle.New(opt.Rate, min(opt.Rate, burst))
	r.checker = driverfs.NewChecker(r.files, driverfs.CheckOptions{
		Options: check.Options{
			Repair: !opt.DryRun, Grace: opt.Grace, Throttle: r.throttle, Incomplete: len(r.result.Unreachable) > 0,
			Consent: opt.Consent, BeforeDiscard: r.keepRestrictions, SkipUnlistable: skipsBadGroups,
		},
		Abandoned: abandoned,
		Unique:    distpath.IsUpload,
		Derive:    r.linkContent,
	})
	var err error
	r.state, err = loadState(r.opt.State, command)
	if err != nil {
		return nil, err
	}
	r.result.Evicted = r.state.Evicted
	for _, f := range r.state.Findings {
		r.result.count(f)
	}
	return r, nil
}

// abandoned reports whether p is an upload of CNCF Distribution that has no start time.
// Distribution uses the start time to find and remove old uploads, so it would never remove such an
// upload.
func abandoned(p string, attrs map[string][]byte) bool {
	_, begun := attrs[distpath.StartedAt]
	return distpath.IsUpload(p) && !begun
}

// burst is the number of bytes that may be read at once without waiting for the rate limit.
const burst = 8 << 20

func (r *run) throttle(ctx context.Context, n int) error {
	r.mu.Lock()
	r.read += int64(n)
	r.mu.Unlock()
	if err := r.limiter.Wait(ctx, n); err != nil {
		return err
	}
	return ctx.Err()
}
