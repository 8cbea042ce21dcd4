package mirror

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	delayDamaged  = problem.Define("mirror-delay-damaged", problem.Critical)
	delayVanished = problem.Define("mirror-delay-image-missing", problem.Warning)
)

// StorageProblems reports a damaged list of delayed tags, which concerns all registries that share
// the storage.
func (r *Registries) StorageProblems(ctx context.Context) ([]problem.Problem, error) {
	for _, m := range r.mirrors {
		if m.opt.Delay == 0 {
			continue
		}
		damaged, err := m.delayed.Damaged(ctx)
		if err != nil {
			return nil, err
		}
		if damaged {
			return []problem.Problem{delayDamaged.New("The list of delayed tags is damaged, so pulls of tags that are neither in that list nor cached fail.",
				`Run "scrub". If the problem remains, run "fsck --repair", after which such tags count as new and are served without a delay. `+
					`To allow only one tag, run "mirror release IMAGE".`)}, nil
		}
	}
	return nil, nil
}

// PullProblems reports the delayed tags whose pulls this process has had to refuse.
func (r *Registries) PullProblems(ctx context.Context) ([]problem.Problem, error) {
	var names []string
	for _, m := range r.mirrors {
		if m.opt.Delay == 0 || m.vanished.IsEmpty() {
			continue
		}
		tags, err := m.delayed.Waiting(ctx, m.opt.Name+"/")
		if err != nil {
			return nil, err
		}
		for _, t := range tags {
			if m.hasVanished(ctx, t) {
				names = append(names, t.Repository+":"+t.Name)
			}
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	cause := fmt.Sprintf("Pulls of the delayed tag %s are refused, because the upstream registry has deleted its previous image, "+
		"which is not cached for every requested platform.", names[0])
	if len(names) > 1 {
		cause += fmt.Sprintf(" In all, %d tags are affected.", len(names))
	}
	remedy := fmt.Sprintf(`Check the tag's new image, and run "mirror release %s". Otherwise, pulls work again once a newer image is served.`, names[0])
	return []problem.Problem{delayVanished.New(cause, remedy)}, nil
}
