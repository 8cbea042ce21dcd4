package traffic

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
)

// Watcher holds the observers that find problems in the requests of clients.
type Watcher struct {
	Failures *Failures

	registry  *registry.Registry
	refusals  *refusals
	lockout   *lockout
	former    *formerSettings
	uploads   *abandonedUploads
	addresses *addresses
}

// NewWatcher returns a watcher of a registry. The failures and the habits are created separately,
// because the log and the listener need them before the storage is open.
func NewWatcher(h *registry.Registry, recent *Failures, known *Habits) *Watcher {
	s := h.Settings
	former := newFormerSettings(s, h.PullRules.Trust(), known.regressions)
	return &Watcher{
		Failures:  recent,
		registry:  h,
		refusals:  newRefusals(h, known, former),
		lockout:   newLockout(s, known.regressions),
		former:    former,
		uploads:   &abandonedUploads{limits: failure.DefaultLimits, hasPeers: h.Storage.Cluster != nil || s.Storage.Embedded == ""},
		addresses: newAddresses(s, h.PublicURL, h.Storage.OwnsDirectory),
	}
}

// Observers returns the observers that must be notified of all requests.
func (w *Watcher) Observers() []observe.Observer {
	return []observe.Observer{w.Failures, w.refusals, w.lockout, w.uploads, w.addresses}
}

// ProblemSources returns the checks that report what the observers have inferred.
func (w *Watcher) ProblemSources() []problem.Source {
	return []problem.Source{
		{Name: "the registry's addresses", Check: w.addressProblems, Interval: 30 * time.Second},
		{Name: "the abandoned uploads", Check: w.abandonedUploadProblems, Interval: 5 * time.Second},
		{Name: "the former settings", Check: w.formerSettingsProblems},
		{Name: "the refused requests", Check: w.refusalProblems},
		{Name: "the access rules", Check: w.lockout.problems},
		{Name: "the missing images", Check: w.emptyStorageProblems, Interval: 5 * time.Second},
	}
}

// Reloaded must be called after the registry has applied the rules of a reloaded configuration.
func (w *Watcher) Reloaded(s *config.Settings) {
	w.former.load(w.registry.Settings.Config, s, w.registry.PullRules.Trust())
	w.lockout.load(s)
	w.Failures.Quotas.Clear() // If a quota is still full, the next refusal reports it again.
}

// SaveHabits writes the habits if they have changed, unless it has done so within the interval.
func (w *Watcher) SaveHabits(interval time.Duration) {
	w.former.renew()
	w.lockout.renew()
	if s := w.registry.Settings; !options.ReadOnly(s.Config) {
		w.refusals.save(datadir.Dir{Path: s.Storage.Embedded, IsOwned: w.registry.Storage.OwnsDirectory}, interval)
	}
}

// SetLimitsInTests sets when failures become problems, and when they end.
func (w *Watcher) SetLimitsInTests(limits failure.Limits) {
	for _, table := range []*failure.Table{
		w.Failures.Requests, w.Failures.Logged, w.Failures.Warned, w.refusals.misses, w.registry.Logins.IssuerRefusals,
		w.addresses.unanswered, w.lockout.denials, w.lockout.logins,
	} {
		table.SetLimits(limits)
	}
	w.refusals.regressions.SetLimits(limits)
	w.uploads.mu.Lock()
	defer w.uploads.mu.Unlock()
	w.uploads.limits = limits
}

// HasSeenInTests reports whether a user's right to make a request has become a habit.
func (w *Watcher) HasSeenInTests(x *observe.Exchange) bool {
	return w.refusals.regressions.HasWorked(rightHabit(x))
}
