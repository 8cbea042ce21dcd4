package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

var delayDamaged = problem.Define("mirror-delay-damaged", problem.Critical)

// delayProblems reports a problem if the stored list of delayed tags is damaged. A delayed tag is a
// mirrored tag that follows a change in the upstream registry only after a configured delay.
func (s *Server) delayProblems(ctx context.Context) ([]problem.Problem, error) {
	if !s.config.Mirror.HasDelay() {
		return nil, nil
	}
	damaged, err := delay.NewStore(s.host.records).Damaged(ctx)
	if err != nil || !damaged {
		return nil, err
	}
	return []problem.Problem{delayDamaged.New("The list of delayed tags is damaged, so pulls of tags that are neither in that list nor cached fail.",
		`Run "scrub". If the problem remains, run "fsck --repair", after which such tags count as new and are served without a delay. `+
			`To allow only one tag, run "mirror release IMAGE".`)}, nil
}
