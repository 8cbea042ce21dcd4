package backend

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

const seeClusterStatus = "; see 'elliptics-registry cluster status'"

// Reason returns a message for clients that says why the storage is unavailable. The message
// contains no addresses. It is empty if err is not about unavailable storage.
func Reason(err error) string {
	if clock, ok := errors.AsType[*quorum.ClockError](err); ok {
		return fmt.Sprintf("%s was written %s ahead of this registry's clock, which says %s: a clock was wrong. If it is this one, it has to be set; "+
			"if it was another, 'elliptics-registry fsck --rewrite-future' is the way out", clock.Record, roughDuration(clock.Ahead()), clock.Now.UTC().Format(time.RFC3339))
	}
	if noQuorum, ok := errors.AsType[*kv.NoQuorumError](err); ok {
		return noQuorum.Error()
	}
	switch {
	case errors.Is(err, store.ErrBusy):
		return "the registry is busy: the memory for uploads is in use by others"
	case errors.Is(err, store.ErrLoading):
		return "the registry is still counting the usage of this repository's quota; try again shortly"
	case errors.Is(err, replicated.ErrPaused):
		return replicated.ErrPaused.Error()
	case errors.Is(err, kv.ErrNoQuorum):
		return "no quorum" + seeClusterStatus
	}
	q, ok := errors.AsType[*quorum.Error](err)
	switch {
	case ok:
	case errors.Is(err, quorum.ErrGroupUnavailable):
		return "a group does not answer, and this needs all of them"
	case kv.IsDamage(err):
		return `stored data that this request needs is damaged; the command "status" has the remedy`
	default:
		return ""
	}
	details := fmt.Sprintf(" (%d of %d groups answered, %d needed)", q.OK, len(q.Groups), q.Need)
	if i := slices.IndexFunc(q.Errs, func(err error) bool { return errors.Is(err, quorum.ErrBackfilling) }); i >= 0 {
		return fmt.Sprintf("group %d has a new or wiped disk that is not backfilled yet, and too few other groups are reachable and in sync%s", q.Groups[i], details)
	}
	// In a cluster, refer to the command "cluster status" instead of counting groups, because
	// operators of a cluster deal with machines, not with groups.
	if replicated.IsClusterError(err) {
		details = seeClusterStatus
	}
	switch {
	case errors.Is(err, elliptics.ErrNoSpace):
		return "the storage is full" + details + remedyFull
	case errors.Is(err, elliptics.ErrReadOnly):
		return "the storage is read-only" + details
	case errors.Is(err, elliptics.ErrTimeout):
		return "the storage does not answer in time" + details
	case errors.Is(err, elliptics.ErrNoRoute), errors.Is(err, elliptics.ErrConnectionReset):
		return "the storage cannot be reached" + details
	case errors.Is(err, elliptics.ErrAgain):
		return "the storage is busy, or stops" + details
	}
	return "the storage refuses" + details
}

// roughDuration formats a duration in days, hours, or minutes.
func roughDuration(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return fmt.Sprintf("%d minutes", d/time.Minute)
}

const remedyFull = `; delete images, such as the untagged ones that /ui/space shows ("rm REPOSITORY --untagged"), ` +
	`and then run "garbage-collect --now"`
