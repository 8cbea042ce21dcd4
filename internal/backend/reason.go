package backend

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Reason returns why the storage cannot serve, in words for users who push and
// pull: without addresses. It is empty for an error of another kind.
func Reason(err error) string {
	var clock *replica.ClockError
	if errors.As(err, &clock) {
		return fmt.Sprintf("%s was written %s ahead of this registry's clock, which says %s: a clock was wrong. If it is this one, it has to be set; "+
			"if it was another, 'elliptics-registry fsck --rewrite-future' is the way out", clock.Record, span(clock.Ahead()), clock.Now.UTC().Format(time.RFC3339))
	}
	if errors.Is(err, store.ErrBusy) {
		return "the registry is busy: the memory for uploads is in use by others"
	}
	if errors.Is(err, replica.ErrNoMajority) {
		return replica.ErrNoMajority.Error() + ": see 'elliptics-registry cluster status'"
	}
	var q *replica.QuorumError
	switch {
	case errors.As(err, &q):
	case errors.Is(err, replica.ErrNotEverywhere):
		return "a group does not answer, and this needs all of them"
	default:
		return ""
	}
	counts := fmt.Sprintf("%d of %d groups answered, %d needed", q.OK, len(q.Groups), q.Need)
	if i := slices.IndexFunc(q.Errs, func(err error) bool { return errors.Is(err, replica.ErrBackfilling) }); i >= 0 {
		return fmt.Sprintf("group %d has a new or wiped disk that is not backfilled yet, and too few other groups are reachable and in sync (%s)", q.Groups[i], counts)
	}
	switch {
	case errors.Is(err, elliptics.ErrNoSpace):
		return "the storage is full (" + counts + ")"
	case errors.Is(err, elliptics.ErrReadOnly):
		return "the storage is read-only (" + counts + ")"
	case errors.Is(err, elliptics.ErrTimeout):
		return "the storage does not answer in time (" + counts + ")"
	case errors.Is(err, elliptics.ErrNoRoute), errors.Is(err, elliptics.ErrConnectionReset):
		return "the storage cannot be reached (" + counts + ")"
	case errors.Is(err, elliptics.ErrAgain):
		return "the storage is busy, or stops (" + counts + ")"
	}
	return "the storage refuses (" + counts + ")"
}

// span is a duration in words, no more exact than is of use.
func span(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return fmt.Sprintf("%d minutes", d/time.Minute)
}
