package server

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
	"github.com/elliptics-registry/elliptics-registry/internal/base/lag"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// These are the states of a registry in /readyz.
const (
	statusOK          = "ok"
	statusDegraded    = "degraded"    // requests are served, but some component has a problem
	statusCopying     = "copying"     // a new cluster member serves requests, but is still catching up
	statusOutdated    = "outdated"    // the backup has data that the storage lacks
	statusUnavailable = "unavailable" // requests result in 503
)

// These are the states of a group in /readyz.
const (
	groupUp          = "up"
	groupUnreachable = "away"
	groupReadOnly    = "read-only"
	groupFull        = "full"
	groupBackfilling = "backfilling" // accepts writes, but is not part of the read quorum
	groupPartial     = "partial"     // some of the group's nodes are unreachable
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
// addresses.
type Condition struct {
	Status  string       `json:"status"`
	Needed  int          `json:"groups_needed"` // the quorum size
	Groups  []GroupState `json:"groups"`
	Reasons []string     `json:"reasons,omitempty"` // why the status is not ok
	// FailingTasks names the background tasks that have been failing for over a minute. These
	// failures do not affect Status, because requests do not depend on the tasks.
	FailingTasks []string `json:"failing_tasks,omitempty"`

	backfillObstacle string // why a needed backfill cannot proceed, or ""
	// noQuorum is true if this cluster member cannot reach a quorum to confirm that its data is up
	// to date. The metrics then report the registry as not ready, even if it still serves pulls
	// from its possibly outdated data.
	noQuorum bool
}

// ready reports whether /readyz should succeed. A member that is catching up is not ready, so that
// a rolling restart does not stop the next member before this member has all the data.
func (c *Condition) ready() bool { return c.Status == statusOK || c.Status == statusDegraded }

const (
	// taskGrace is how long a background task may fail before it is reported.
	taskGrace = time.Minute
	// probeInterval limits how often the groups are probed.
	probeInterval = time.Second
	// probeTimeout limits how long the groups may take to answer.
	probeTimeout = 4 * time.Second
)

// writable is the part of the storage that reports which groups are full or read-only, and
// therefore reject writes.
type writable interface {
	Full() []uint32
	ReadOnlyGroups() []uint32
	RetryRefused(ctx context.Context)
}

// readiness determines whether the registry can serve.
type readiness struct {
	probe    func(context.Context) []quorum.Probe
	storage  writable
	nodes    func() []elliptics.RemoteStatus
	checks   *health.Registry // the checks from the configuration's health section
	cluster  *cluster.Cluster // nil unless this is a cluster member
	tasks    *task.Runner
	stopping atomic.Bool

	stopChecks context.CancelFunc
	outdated   func() string // returns why this copy of the registry is outdated, or ""
	hasBucket  bool

	servesStale bool // whether this cluster member may serve pulls without a quorum
	readOnly    bool // whether the registry is in read-only mode

	mu     sync.Mutex // held during a probe, so that concurrent callers share its result
	asked  time.Time
	probes []quorum.Probe
}

// newReadiness starts the checks of the configuration's health section, which run until Close.
// whyOutdated returns the reason why this copy of the registry must not be ready, or "".
func newReadiness(ctx context.Context, s *config.Settings, storage *backend.Storage, store *images.Store, whyOutdated func() string, log *slog.Logger) *readiness {
	ctx, cancel := context.WithCancel(ctx)
	checks := health.NewRegistry()
	registerChecks(tolerateStale(ctx, &s.Storage), s.Config, checks, store.Check, log)
	return &readiness{
		probe:       storage.Store().Probe,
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

// setStopping makes the registry unready for the rest of its shutdown.
func (r *readiness) setStopping() { r.stopping.Store(true) }

// close stops the checks of the health section.
func (r *readiness) close() { r.stopChecks() }

// groups returns the result of probing each Elliptics group. The results are cached for
// probeInterval.
func (r *readiness) groups() []quorum.Probe {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.probes == nil || time.Since(r.asked) >= probeInterval {
		ctx, cancel := lag.WithTimeout(context.Background(), probeTimeout, context.DeadlineExceeded)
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

func (r *readiness) probeGroups(ctx context.Context) []quorum.Probe {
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
		return statusDegraded, stale.Error() + "; only pulls of this machine's data work"
	}
	if noQuorum, ok := errors.AsType[*kv.NoQuorumError](probe); ok {
		return statusUnavailable, noQuorum.Error()
	}
	return statusUnavailable, "this machine cannot confirm that its data is up to date"
}

// condition computes the current response of /readyz.
func (r *readiness) condition(ctx context.Context) Condition {
	probes := r.groups()
	full, readOnly := r.storage.Full(), r.storage.ReadOnlyGroups()
	c := Condition{Status: statusOK, Needed: len(probes)/2 + 1, Groups: []GroupState{}, FailingTasks: failingTasks(r.tasks.Statuses())}
	up, written := 0, 0
	for _, p := range probes {
		g := GroupState{Group: p.Group, State: groupUp, backfilling: p.Backfilling()}
		// problem records a problem of this group. All reasons are kept, but each call overwrites
		// the group's state.
		problem := func(state, reason string) {
			g.State = state
			c.Reasons = append(c.Reasons, fmt.Sprintf("group %d %s", p.Group, reason))
		}
		if p.Outage.Nodes > 0 {
			problem(groupPartial, "has a node that is unreachable or whose disk was replaced")
		}
		if g.backfilling {
			problem(groupBackfilling, "is not part of the quorum until it is backfilled")
		}
		switch {
		case p.Err != nil && r.cluster != nil:
			g.State = groupUnreachable
		case p.Err != nil:
			problem(groupUnreachable, "does not answer")
		case slices.Contains(readOnly, p.Group):
			problem(groupReadOnly, "is read-only, as after a disk error")
		case slices.Contains(full, p.Group):
			problem(groupFull, "has no space left")
		default:
			written++
		}
		if p.Err == nil {
			up++
		}
		c.Groups = append(c.Groups, g)
	}
	c.backfillObstacle = backfillObstacle(probes, slices.Concat(full, readOnly), r.readOnly)
	if r.hasBucket && c.backfillObstacle == majorityLost {
		c.backfillObstacle = majorityLostWithBucket
	}
	if c.backfillObstacle != "" {
		c.Reasons = append(c.Reasons, c.backfillObstacle)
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
		c.Status = statusDegraded
	}
	if r.cluster != nil {
		if self := r.cluster.Self(); !self.Votes && !self.Complete {
			c.Status = statusCopying
			c.Reasons = append(c.Reasons, "this machine is not in sync with the cluster")
		}
	}
	if reason := r.outdated(); reason != "" {
		c.Status = statusOutdated
		c.Reasons = append(c.Reasons, reason)
	}
	if !canRead {
		c.Status = statusUnavailable
		reason := fmt.Sprintf("%d of %d groups answer, but %d are needed", up, len(probes), c.Needed)
		switch {
		case r.cluster != nil:
			c.Status, reason = clusterUnreadable(probes[0].Err)
			c.noQuorum = true
		case up >= c.Needed:
			reason = "pulls fail because too few groups are in sync and have all their nodes"
		}
		c.Reasons = append(c.Reasons, reason)
	}
	for _, name := range failingChecks(ctx, r.checks) {
		c.Status = statusUnavailable
		c.Reasons = append(c.Reasons, "health check "+name+" is failing")
	}
	if r.cluster != nil && r.cluster.Self().Draining {
		c.Status = statusUnavailable
		c.Reasons = append(c.Reasons, "this machine is leaving its cluster")
	}
	if r.stopping.Load() {
		c.Status = statusUnavailable
		c.Reasons = append(c.Reasons, "the registry is stopping")
	}
	return c
}

// failingTasks returns the names of the background tasks that have been failing for longer than
// taskGrace. It omits their errors, because an error may name other hosts, and the result appears
// in the public response of /readyz.
func failingTasks(statuses []task.Status) (names []string) {
	for _, s := range statuses {
		if s.FailingFor() > taskGrace {
			names = append(names, s.Name)
		}
	}
	return slices.Compact(names)
}

// numbers returns the state that /readyz currently reports, in the form that the metrics use.
func (r *readiness) numbers() metrics.Health {
	c := r.condition(context.Background())
	h := metrics.Health{Ready: c.Status != statusUnavailable && c.Status != statusOutdated && !c.noQuorum, Degraded: c.Status == statusDegraded}
	for _, g := range c.Groups {
		h.Groups = append(h.Groups, metrics.GroupHealth{
			Group: g.Group, Up: g.State != groupUnreachable, Full: g.State == groupFull, ReadOnly: g.State == groupReadOnly, Backfilling: g.backfilling,
		})
	}
	return h
}

// parameterQuorum is a query parameter of /readyz. A cluster member that has lost its quorum
// normally stays ready if it still serves pulls from its local data. With this parameter, /readyz
// fails on such a member.
//
// Kubernetes readiness probes need this behavior. In a rolling restart, Kubernetes stops the next
// pod as soon as the other pods are ready, and it must not do so while the cluster has no quorum.
const parameterQuorum = "quorum"

// healthChecks returns the handler for /livez, /readyz, and /startupz.
func healthChecks(condition func(context.Context) Condition) http.Handler {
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
		var answer any = map[string]string{"status": statusOK}
		status := http.StatusOK
		if r.URL.Path == pathReady {
			c := condition(r.Context())
			answer = c
			if !c.ready() || c.noQuorum && r.URL.Query().Has(parameterQuorum) {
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
