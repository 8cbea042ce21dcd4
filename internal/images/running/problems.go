package running

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	runningDamaged     = problem.Define("running-list-damaged", problem.Warning)
	runningStale       = problem.Define("running-list-stale", problem.Warning)
	runningUnconfirmed = problem.Define("running-list-unconfirmed", problem.Warning)
	runningDeleted     = problem.Define("running-image-deleted", problem.Critical)
	runningLost        = problem.Define("running-image-lost", problem.Critical)
	runningUnknown     = problem.Define("running-image-unknown", problem.Notice)
)

// Problems reports a damaged list, and the environments whose reports are out of date or have
// shrunk suspiciously.
func (l *List) Problems() (list []problem.Problem) {
	switch {
	case l.Damaged():
		return []problem.Problem{runningDamaged.New("The list of running images is damaged, so retention and the cache delete nothing.",
			`Run "repair". If the problem remains, report every environment again, and then run "repair --accept-loss", which keeps only the readable entries.`)}
	case l.Empty():
		return nil
	}
	var stale, unconfirmed []string
	for _, e := range l.Environments() {
		if e.Stale {
			stale = append(stale, fmt.Sprintf("%q for %s", e.Name, problem.Elapsed(e.Reported)))
		}
		if e.Unconfirmed > 0 {
			unconfirmed = append(unconfirmed, fmt.Sprintf("%d in %q", e.Unconfirmed, e.Name))
		}
	}
	if len(stale) > 0 {
		list = append(list, runningStale.New("Environments have not been reported, so their newer images are unprotected: "+problem.Examples(stale),
			`Repair the job that runs "running report". If an environment no longer exists, run "running rm URL ENVIRONMENT".`))
	}
	if len(unconfirmed) > 0 {
		list = append(list, runningUnconfirmed.New(
			"Tags and digests are still kept, because their list has shrunk by half, has lost all digests, or is only one page, "+
				"or because its reporter has lost a permission: "+problem.Examples(unconfirmed),
			`Check the input and the permissions of "running report". If the images no longer run, run "running confirm URL ENVIRONMENT".`))
	}
	return list
}

// MissingProblems reports the images in pushed that the registry lacks. pushed must not contain
// mirrored images, which the cache can fetch again.
func (l *List) MissingProblems(ctx context.Context, pushed []Image) (list []problem.Problem, err error) {
	missing, err := l.FindMissing(ctx, pushed)
	if err != nil {
		return nil, err
	}
	var restorable, lost, unknown []string
	for _, m := range missing {
		switch {
		case !m.Until.IsZero():
			restorable = append(restorable, m.Image)
		case m.Existed:
			lost = append(lost, m.Image)
		default:
			unknown = append(unknown, m.Image)
		}
	}
	if len(restorable) > 0 {
		list = append(list, runningDeleted.New("Running images were deleted, so their containers cannot start on another host: "+problem.Examples(restorable),
			`If the deletion was a mistake, run "undelete IMAGE". Otherwise, deploy another image and report again.`))
	}
	if len(lost) > 0 {
		list = append(list, runningLost.New("Running images are no longer in this registry, so their containers cannot start on another host: "+problem.Examples(lost),
			"Unless an image was purged on purpose, push it again, for example from a node that has it. "+
				"Alternatively, update or delete the workloads that name it, including old ReplicaSets and Jobs, and report again."))
	}
	if len(unknown) > 0 {
		list = append(list, runningUnknown.New("Environments report images that this registry has no record of: "+problem.Examples(unknown),
			"Push each image, or correct its name in the workload and report again."))
	}
	return list, nil
}
