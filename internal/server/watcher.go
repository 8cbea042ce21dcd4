package server

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// watcher holds the observers that find problems in the requests of clients.
type watcher struct {
	failures *failures

	host          *host
	refusals      *refusals
	former        *formerSettings
	uploads       *abandonedUploads
	publicHost    *publicHost
	realm         *realm
	droppedLogins *droppedLogins
}

// newWatcher returns a watcher of a registry. The failures and the habits are created separately,
// because the log and the listener need them before the storage is open.
func newWatcher(h *host, recent *failures, known *habits) *watcher {
	s := h.settings
	former := newFormerSettings(s, h.pullRules.Trust(), known.regressions)
	return &watcher{
		failures:      recent,
		host:          h,
		refusals:      newRefusals(h, known, former),
		former:        former,
		uploads:       &abandonedUploads{limits: persistence, hasPeers: h.storage.Cluster != nil || s.Storage.Embedded == ""},
		publicHost:    newPublicHost(s.Config),
		realm:         newRealm(s, h.url),
		droppedLogins: newDroppedLogins(h.url, s.Config.HTTP.Prefix),
	}
}

// observers returns the observers that must be notified of all requests.
func (w *watcher) observers() []observer {
	return []observer{w.failures, w.refusals, w.publicHost, w.uploads, w.realm, w.droppedLogins}
}

// problemSources returns the checks that report what the observers have inferred.
func (w *watcher) problemSources() []problem.Source {
	return []problem.Source{
		{Name: "the public address", Check: w.publicHostProblems},
		{Name: "the abandoned uploads", Check: w.abandonedUploadProblems, Interval: 5 * time.Second},
		{Name: "the address for logins", Check: w.realm.problems, Interval: 30 * time.Second},
		{Name: "the proxy", Check: w.droppedLogins.problems, Interval: 30 * time.Second},
		{Name: "the former settings", Check: w.former.problems},
		{Name: "the refused requests", Check: w.refusalProblems},
		{Name: "the missing images", Check: w.emptyStorageProblems, Interval: 5 * time.Second},
	}
}

// reloaded must be called after the registry has applied the rules of a reloaded configuration.
func (w *watcher) reloaded(s *config.Settings) {
	w.former.load(w.host.settings.Config, s, w.host.pullRules.Trust())
	w.failures.quotas.Clear() // If a quota is still full, the next refusal reports it again.
}

// saveHabits writes the habits if they have changed, unless it has done so within the interval.
func (w *watcher) saveHabits(interval time.Duration) {
	w.former.renew()
	w.refusals.save(interval)
}

// SetLimitsInTests sets when failures become problems, and when they end.
func (w *watcher) SetLimitsInTests(limits failure.Limits) {
	for _, table := range []*failure.Table{
		w.failures.requests, w.failures.logged, w.failures.warned, w.refusals.misses, w.host.logins.issuerRefusals,
		w.publicHost.abandoned, w.realm.challenges, w.droppedLogins.challenges,
	} {
		table.SetLimits(limits)
	}
	w.refusals.regressions.SetLimits(limits)
	w.uploads.mu.Lock()
	defer w.uploads.mu.Unlock()
	w.uploads.limits = limits
}

// HasSeenInTests reports whether a user's right to make a request has become a habit.
func (w *watcher) HasSeenInTests(x *exchange) bool {
	return w.refusals.regressions.HasWorked(rightHabit(x))
}
