package registry

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// The functions in this file keep an outdated or empty copy from presenting itself as the registry.
// Requests, readiness, and the status all follow from one bucket.Standing.

// restoreMarks holds what a restore has left in the records of a registry without a bucket: the
// mark of a drill, or of an unfinished restore.
type restoreMarks struct {
	status atomic.Pointer[bucket.Status] // nil until the records have been read
	// retry reads the records until that succeeds. It is nil unless the storage consists of
	// Elliptics groups, which a registry need not reach in order to start.
	retry *ready.CompatibilityCheck
}

func (m *restoreMarks) read(ctx context.Context, store *images.Store) error {
	status, err := bucket.ReadStatus(ctx, store)
	if err == nil || status.Standing == bucket.Unfinished {
		m.status.Store(&status)
	}
	return err
}

// backupStatus returns the last known status of the backup. Without a bucket, only the marks of a
// restore count, because no other copy can then concern this registry.
func (h *Registry) backupStatus() bucket.Status {
	if h.Backup != nil {
		return h.Backup.Status()
	}
	if s := h.marks.status.Load(); s != nil && (s.State == bucket.StateDrill || s.Standing == bucket.Unfinished) {
		return *s
	}
	return bucket.Status{Standing: bucket.Current}
}

// IsDrill reports whether this registry is a read-only copy that a drill has restored.
func (h *Registry) IsDrill() bool { return h.backupStatus().State == bucket.StateDrill }

// suspended returns the reason why the backup or the clock currently forbids writes to the
// registry, or "". For example, a registry that was restored as a drill is read-only.
func (h *Registry) suspended() string {
	return cmp.Or(h.backupStatus().ReadOnly, h.Collector.Clock().Cached().WhyRefused())
}

// outdatedReasons holds the standings that make a registry unready. The reasons are public, so they
// name neither the bucket nor any image.
var outdatedReasons = map[bucket.Standing]string{
	bucket.Behind:     "the backup has changes that this registry lacks",
	bucket.Empty:      "the storage was emptied, and must be restored from the backup",
	bucket.Unfinished: "the restore into the storage has not finished",
}

// isComplete refuses all requests while the storage is emptied or partly restored, because they
// would get 404 for images of the backup.
func (h *Registry) isComplete(r *http.Request) *api.Problem {
	if h.marks.retry != nil {
		_ = h.marks.retry.Run(r.Context()) // The API handler reports an unavailable storage.
	}
	if standing := h.backupStatus().Standing; standing == bucket.Empty || standing == bucket.Unfinished {
		return api.Unavailable(outdatedReasons[standing], nil)
	}
	return nil
}

// WhyOutdated returns the reason why this copy must not be ready, or "".
func (h *Registry) WhyOutdated() string {
	standing := h.backupStatus().Standing
	if standing == bucket.Behind && options.ReadOnly(h.Settings.Config) {
		return "" // An operator may serve an old copy on purpose.
	}
	return outdatedReasons[standing]
}

// recoveryAdvice says how to replace the registry's data with the backup at url.
func (h *Registry) recoveryAdvice(url string) string {
	const omissions = " The backup omits mirrored and deleted images, and sessions."
	switch {
	case h.Storage.Cluster != nil:
		return "To recover from the bucket, stop all machines, move their data directories aside, and start them with --restore (bucket.restore)." + omissions
	case h.Storage.Node != nil:
		return "To recover from the bucket, stop the registry, move its data directory aside, and start it with --restore (bucket.restore)." + omissions
	}
	return fmt.Sprintf(`To recover from the bucket, stop all registries, move the data directories of all nodes aside, and run "restore %s --claim --tokens".`, url) +
		omissions + " It also omits the images of docker-registry 0.9."
}

// StandingProblems reports a copy of the registry that is outdated, emptied, or partly restored.
func (h *Registry) StandingProblems() []problem.Problem {
	b := h.backupStatus()
	return b.StandingProblems(h.recoveryAdvice(b.URL))
}
