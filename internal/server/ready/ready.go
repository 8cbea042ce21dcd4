package ready

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/distribution/v3/health"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/storemetrics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/lag"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// These are the states of a registry in /readyz.
const (
	StatusOK          = "ok"
	StatusDegraded    = "degraded"    // requests are served, but some component has a problem
	StatusCopying     = "copying"     // a new cluster member serves requests, but is still catching up
	StatusOutdated    = "outdated"    // the backup has data that the storage lacks
	StatusUnavailable = "unavailable" // requests result in 503
)

// These are the states of a group in /readyz.
const (
	GroupUp          = "up"
	GroupUnreachable = "away"
	GroupReadOnly    = "read-only"
	GroupFull        = "full"
	GroupBackfilling = "backfilling" // accepts writes, but is not part of the read quorum
	GroupPartial     = "partial"     // some of the group's nodes are unreachable
)

// GroupState is the state of one Elliptics group (a replica) in the response of /readyz.
type GroupState struct {
	Group uint32 `json:"group"`
	State string `json:"state"` // up, backfilling, partial, full, read-only, or away

	// backfilling is true if the group awaits a backfill, even if State shows a more urgent
	// problem, such as a full disk.
	backfilling bool
}

// Condition is the response of /readyz. The endpoint is public, so the response contains no
// addresses, except that of a wiped node that stops the registry.
type Condition struct {
	Status  string       `json:"status"`
	Needed  int          `json:"groups_needed"` // the quorum size
	Groups  []GroupState `json:"groups"`
	Reasons []string     `json:"reasons,omitempty"` // why the status is not ok
	// FailingTasks names the background tasks that have been failing for over a minute. These
	// failures do not affect Status, because requests do not depend on the tasks.
	FailingTasks []string `json:"failing_tasks,omitempty"`

	DirectoryErr     error  `json:"-"` // why the data directory is unusable, such as ErrDeadMount
	BackfillObstacle string `json:"-"` // why a needed backfill cannot proceed, or ""
	HasWipedNode     bool   `json:"-"` // whether the only group refuses requests because a node was wiped
	LacksLogins      bool   `json:"-"` // whether SetLacksLogins has closed the registry
	// NoQuorum is true if this cluster member cannot reach a quorum to confirm that its data is up
	// to date. The metrics then report the registry as not ready, even if it still serves pulls
	// from its possibly outdated data.
	NoQuorum bool `json:"-"`
	// AwaitsPromotion is true if this cluster member is about to become a voter.
	AwaitsPromotion bool `json:"-"`
}

// ready reports whether /readyz should succeed. A member that is catching up is not ready, so that
// a rolling restart does not stop the next member before this member has all the data.
func (c *Condition) ready() bool { return c.Status == StatusOK || c.Status == StatusDegraded }

const (
	// TaskGrace is how long a background task may fail before it is reported.
	TaskGrace = time.Minute
	// probeInterval limits how often the groups are probed.
	probeInterval = time.Second
	// ProbeTimeout limits how long the groups may take to answer.
	ProbeTimeout = 4 * time.Second
)

// writable is the part of the storage that reports which groups are full or read-only, and
// therefore reject writes.
type writable interface {
	Full() []uint32
	ReadOnlyGroups() []uint32
	RetryRefused(ctx context.Context)
}

// Readiness determines whether the registry can serve.
type Readiness struct {
	probe     func(context.Context) []quorum.Probe
	groupIDs  []uint32
	directory *directoryCheck
	storage   writable
	nodes     func() []elliptics.RemoteStatus
	checks    *health.Registry // the checks from the configuration's health section
	cluster   *cluster.Cluster // nil unless this is a cluster member
	tasks     *task.Runner

	stopping    atomic.Bool
	lacksLogins atomic.Bool

	stopChecks context.CancelFunc
	outdated   func() string // returns why this copy of the registry is outdated, or ""
	hasBucket  bool

	servesStale bool // whether this cluster member may serve pulls without a quorum
	readOnly    bool // whether the registry is in read-only mode

	mu     sync.Mutex // held during a probe, so that concurrent callers share its result
	asked  time.Time
	probes []quorum.Probe
}

// New starts the checks of the configuration's health section, which run until Close.
// WhyOutdated returns the reason why this copy of the registry must not be ready, or "".
func New(ctx context.Context, s *config.Settings, storage *backend.Storage, store *images.Store, whyOutdated func() string, log *slog.Logger) *Readiness {
	ctx, cancel := context.WithCancel(ctx)
	checks := health.NewRegistry()
	directory := &directoryCheck{storage: storage}
	checkStorage := func(ctx context.Context) error {
		if err := directory.run(ctx); err != nil {
			return err
		}
		return store.Check(ctx)
	}
	registerChecks(TolerateStale(ctx, &s.Storage), s.Config, checks, checkStorage, log)
	return &Readiness{
		probe:       storage.Store().Probe,
		groupIDs:    storage.Store().Groups().IDs,
		directory:   directory,
		storage:     storage,
		nodes:       storage.Nodes,
		checks:      checks,
		cluster:     storage.Cluster,
		tasks:       storage.Store().Tasks(),
		stopChecks:  cancel,
		outdated:    whyOutdated,
		hasBucket:   s.Config.Bucket.URL != "",
		servesStale: servesStale(&s.Storage),
		readOnly:    options.ReadOnly(s.Config),
	}
}

// SetStopping makes the registry unready for the rest of its shutdown.
func (r *Readiness) SetStopping() { r.stopping.Store(true) }

// Close stops the checks of the health section.
func (r *Readiness) Close() { r.stopChecks() }

// groups returns the result of probing each Elliptics group. The results are cached for
// probeInterval.
func (r *Readiness) groups() []quorum.Probe {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.probes == nil || time.Since(r.asked) >= probeInterval {
		ctx, cancel := lag.WithTimeout(context.Background(), ProbeTimeout, context.DeadlineExceeded)
		defer cancel()
		r.probes = r.probeGroups(ctx)
		r.storage.RetryRefused(ctx)
		r.asked = time.Now()
	}
	return r.probes
}

// staleProbe is the error of a storage probe that a cluster member could answer only from its local
// data, because it has no quorum.
type staleProbe struct{ *kv.NoQuorumError }

func (r *Readiness) probeGroups(ctx context.Context) []quorum.Probe {
	if !r.servesStale {
		return r.probe(ctx)
	}
	var reads kv.StaleReads
	probes := r.probe(kv.WithStaleReads(ctx, &reads))
	// If the probe succeeded only because it read local data without a quorum, mark it as failed.
	// This happens only on cluster members. A cluster presents its storage as a single group, so
	// probes has exactly one element.
	if cause := reads.Used(); cause != nil && probes[0].Err == nil {
		probes[0].Err = staleProbe{cause}
	}
	return probes
}

// clusterUnreadable returns the status and the reason that /readyz reports when a cluster member's
// storage probe has failed with the given error.
func clusterUnreadable(probe error) (status, reason string) {
	if stale, ok := errors.AsType[staleProbe](probe); ok {
		return StatusDegraded, stale.Error() + "; only pulls of this machine's data work"
	}
	if noQuorum, ok := errors.AsType[*kv.NoQuorumError](probe); ok {
		return StatusUnavailable, noQuorum.Error()
	}
	return StatusUnavailable, "this machine cannot confirm that its data is up to date"
}

// Condition computes the current response of /readyz.
func (r *Readiness) Condition(ctx context.Context) Condition {
	if err := r.directory.run(context.WithoutCancel(ctx)); err != nil {
		return withoutDirectory(r.groupIDs, err)
	}
	probes := r.groups()
	full, readOnly := r.storage.Full(), r.storage.ReadOnlyGroups()
	c := Condition{Status: StatusOK, Needed: len(probes)/2 + 1, Groups: []GroupState{}, FailingTasks: failingTasks(r.tasks.Statuses())}
	up, written := 0, 0
	for _, p := range probes {
		g := GroupState{Group: p.Group, State: GroupUp, backfilling: p.Backfilling()}
		// problem records a problem of this group. All reasons are kept, but each call overwrites
		// the group's state.
		problem := func(state, reason string) {
			g.State = state
			c.Reasons = append(c.Reasons, fmt.Sprintf("group %d %s", p.Group, reason))
		}
		if p.Outage.Nodes > 0 {
			problem(GroupPartial, "has a node that is unreachable or whose disk was replaced")
		}
		if g.backfilling {
			problem(GroupBackfilling, "is not part of the quorum until it is backfilled")
		}
		wiped, isWiped := errors.AsType[*kv.WipedError](p.Err)
		switch {
		case isWiped:
			c.HasWipedNode = true
			problem(GroupUnreachable, "refuses all requests, because "+wiped.Reason())
		case p.Err != nil && r.cluster != nil:
			g.State = GroupUnreachable
		case p.Err != nil:
			problem(GroupUnreachable, "does not answer")
		case slices.Contains(readOnly, p.Group):
			problem(GroupReadOnly, "is read-only, as after a disk error")
		case slices.Contains(full, p.Group):
			problem(GroupFull, "has no space left")
		default:
			written++
		}
		if p.Err == nil {
			up++
		}
		c.Groups = append(c.Groups, g)
	}
	c.BackfillObstacle = backfillObstacle(probes, slices.Concat(full, readOnly), r.readOnly)
	if r.hasBucket && c.BackfillObstacle == majorityLost {
		c.BackfillObstacle = majorityLostWithBucket
	}
	if c.BackfillObstacle != "" {
		c.Reasons = append(c.Reasons, c.BackfillObstacle)
	}
	canRead := quorum.CanRead(probes)
	unreachableNodes := 0
	for _, n := range r.nodes() {
		if n.Connections == 0 {
			unreachableNodes++
		}
	}
	if unreachableNodes > 0 {
		c.Reasons = append(c.Reasons, fmt.Sprintf("unreachable nodes: %d", unreachableNodes))
	}
	if canRead && written < c.Needed {
		lack := "have space"
		if len(readOnly) > 0 {
			lack = "take writes"
		}
		reason := "too few groups " + lack + ": only pulls work"
		// In a cluster, do not claim that only pulls work. This member cannot store data, but the
		// other members may still be able to.
		if r.cluster != nil {
			reason = "pushes through this machine can fail"
		}
		c.Reasons = append(c.Reasons, reason)
	}
	if r.cluster != nil {
		c.Reasons = append(c.Reasons, clusterReasons(r.cluster.Watched())...)
	}
	if len(c.Reasons) > 0 {
		c.Status = StatusDegraded
	}
	if r.cluster != nil {
		if self := r.cluster.Self(); !self.Votes && !self.Complete {
			c.Status = StatusCopying
			c.Reasons = append(c.Reasons, "this machine is not in sync with the cluster")
		}
		c.AwaitsPromotion = r.cluster.AwaitsPromotion()
	}
	if reason := r.outdated(); reason != "" {
		c.Status = StatusOutdated
		c.Reasons = append(c.Reasons, reason)
	}
	if !canRead {
		c.Status = StatusUnavailable
		reason := fmt.Sprintf("%d of %d groups answer, but %d are needed", up, len(probes), c.Needed)
		switch {
		case r.cluster != nil:
			c.Status, reason = clusterUnreadable(probes[0].Err)
			c.NoQuorum = true
		case up >= c.Needed:
			reason = "pulls fail because too few groups are in sync and have all their nodes"
		}
		c.Reasons = append(c.Reasons, reason)
	}
	for _, name := range failingChecks(ctx, r.checks) {
		c.Status = StatusUnavailable
		c.Reasons = append(c.Reasons, "health check "+name+" is failing")
	}
	if r.cluster != nil && r.cluster.Self().Draining {
		c.Status = StatusUnavailable
		c.Reasons = append(c.Reasons, "this machine is leaving its cluster")
	}
	if r.lacksLogins.Load() {
		c.Status = StatusUnavailable
		c.LacksLogins = true
		c.Reasons = append(c.Reasons, lacksLogins)
	}
	if r.stopping.Load() {
		c.Status = StatusUnavailable
		c.Reasons = append(c.Reasons, "the registry is stopping")
	}
	return c
}

// failingTasks returns the names of the background tasks that have been failing for longer than
// TaskGrace. It omits their errors, because an error may name other hosts, and the result appears
// in the public response of /readyz.
func failingTasks(statuses []task.Status) (names []string) {
	for _, s := range statuses {
		if s.FailingFor() > TaskGrace {
			names = append(names, s.Name)
		}
	}
	return slices.Compact(names)
}

// Metrics returns the state that /readyz currently reports, in the form that the metrics use.
func (r *Readiness) Metrics() storemetrics.Health {
	c := r.Condition(context.Background())
	h := storemetrics.Health{Ready: c.Status != StatusUnavailable && c.Status != StatusOutdated && !c.NoQuorum, Degraded: c.Status == StatusDegraded}
	for _, g := range c.Groups {
		h.Groups = append(h.Groups, storemetrics.GroupHealth{
			Group: g.Group, Up: g.State != GroupUnreachable, Full: g.State == GroupFull, ReadOnly: g.State == GroupReadOnly, Backfilling: g.backfilling,
		})
	}
	return h
}

// parameterQuorum is a query parameter of /readyz. A cluster member that has lost its quorum
// normally stays ready if it still serves pulls from its local data. With this parameter, /readyz
// fails on such a member, and on a member that is about to become a voter.
//
// Kubernetes readiness probes need this behavior. In a rolling restart, Kubernetes stops the next
// pod as soon as the other pods are ready, and it must not do so while the quorum needs that pod.
const parameterQuorum = "quorum"

// Handler returns the handler for /livez, /readyz, and /startupz.
func Handler(condition func(context.Context) Condition) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Cache-Control", "no-store")
		h.Set("X-Content-Type-Options", "nosniff")
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			h.Set("Allow", "GET, HEAD")
			w.WriteHeader(http.StatusMethodNotAllowed)
			return
		}
		h.Set("Content-Type", "application/json")
		var answer any = map[string]string{"status": StatusOK}
		status := http.StatusOK
		if r.URL.Path == observe.PathReady {
			c := condition(r.Context())
			outsideQuorum := r.URL.Query().Has(parameterQuorum) && (c.NoQuorum || c.AwaitsPromotion)
			if outsideQuorum && !c.NoQuorum {
				c.Reasons = append(c.Reasons, "this machine is not a voter yet")
			}
			answer = c
			if !c.ready() || outsideQuorum {
				h.Set("Retry-After", "5") // seconds
				status = http.StatusServiceUnavailable
			}
		}
		w.WriteHeader(status)
		if r.Method == http.MethodGet {
			_ = json.NewEncoder(w).Encode(answer)
		}
	})
}
