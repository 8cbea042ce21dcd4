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
	backupBehind     = problem.Define("backup-behind", problem.Warning)
	backupAttention  = problem.Define("backup-needs-attention", problem.Warning)
	backupSuperseded = problem.Define("backup-superseded", problem.Critical)
	followBehind     = problem.Define("follow-behind", problem.Warning)
	followDiffers    = problem.Define("follow-differs", problem.Warning)
)

// maxCopyLag is how far a backup or a follower may lag behind, while it is still copying, before
// the lag is reported as a problem.
const maxCopyLag = 15 * time.Minute

func (s *Server) backupProblems(context.Context) (list []problem.Problem, _ error) {
	list = s.standingProblems()
	if s.host.backup == nil {
		return list, nil
	}
	b := s.host.backup.Status()
	subject := "The backup in " + b.URL
	lagsSince := b.Synced
	if lagsSince.IsZero() {
		lagsSince = s.monitor.started
	}
	switch {
	case outdatedReasons[b.Standing] != "": // standingProblems has reported the cause.
	case b.State == bucket.StateSuperseded:
		list = append(list, backupSuperseded.New(subject+" belongs to another registry, so pushes fail"+describeDifferences(b), b.ReadOnly))
	case b.State == bucket.StateAttention:
		list = append(list, backupAttention.New(subject+" needs attention: "+problem.Examples(b.Advice()),
			`Fix these items. "bucket status" lists all of them, and "bucket sync" checks them again.`))
	case b.State == bucket.StateFailing:
		list = append(list, backupBehind.New(subject+" is failing: "+b.Error, "Remove the cause of the error. The backup continues on its own."))
	case s.monitor.isStarting():
	case b.State == bucket.StateStopped:
		list = append(list, backupBehind.New(subject+" has stopped.", problem.Examples(b.Advice())))
	case b.State == bucket.StateCatchingUp && time.Since(lagsSince) > maxCopyLag:
		list = append(list, backupBehind.New(fmt.Sprintf("%s is %s behind.", subject, problem.Elapsed(lagsSince)),
			`Watch its progress with "bucket status". If it does not catch up, check the bandwidth to the bucket.`))
	}
	return list, nil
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
