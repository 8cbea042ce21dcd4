package server

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

// The checks in this file report problems of the backup and of repositories that are copied from
// other registries. They use the states that "bucket status" and "follow status" show.

var (
	followBehind  = problem.Define("follow-behind", problem.Warning)
	followDiffers = problem.Define("follow-differs", problem.Warning)
)

// maxCopyLag is how far a follower may lag behind, while it is still copying, before the lag is
// reported as a problem.
const maxCopyLag = 15 * time.Minute

func (s *Server) backupProblems(context.Context) (list []problem.Problem, _ error) {
	list = s.standingProblems()
	if s.host.backup == nil {
		return list, nil
	}
	return append(list, s.host.backup.Problems(s.monitor.started, s.monitor.isStarting())...), nil
}

func (s *Server) recoveryProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.backup == nil {
		return nil, nil
	}
	return s.host.backup.RecoveryProblems(ctx)
}

func (s *Server) droppedBackupProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.backup != nil {
		return nil, nil
	}
	return bucket.DroppedProblems(ctx, s.host.store)
}

func (s *Server) followProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range s.host.followStatus() {
		subject := fmt.Sprintf("The copy of %q", f.Name)
		if f.Differences() > 0 {
			var details []string
			for _, d := range f.Details {
				details = append(details, d.Name+": "+d.Message)
			}
			list = append(list, followDiffers.New(subject+" differs from its source. "+problem.Examples(details), strings.Join(f.Advice(), " ")))
		}
		switch {
		case f.State == follow.StateFailing:
			list = append(list, followBehind.New(subject+" is not being updated: "+f.Error,
				"Check the source, and its address and login in the follow section. Copying continues on its own."))
		case s.monitor.isStarting():
		case f.State == follow.StateStopped:
			list = append(list, followBehind.New(subject+" is not being updated.", strings.Join(f.Advice(), " ")))
		case f.State == follow.StateCopying && f.Lag-f.Interval > maxCopyLag.Seconds():
			list = append(list, followBehind.New(fmt.Sprintf("%s is %s behind.", subject, f.LagText()),
				`Watch its progress with "follow status". If it does not catch up, check the bandwidth to the source.`))
		}
	}
	return list, nil
}
