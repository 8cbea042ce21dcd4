package follow

import (
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	followBehind  = problem.Define("follow-behind", problem.Warning)
	followDiffers = problem.Define("follow-differs", problem.Warning)
)

// maxCopyLag is how far a follower may lag behind, while it is still copying, before the lag is
// reported as a problem.
const maxCopyLag = 15 * time.Minute

// Problems reports a copy that differs from its source, or is not being updated. Acknowledged
// differences are a notice. While isStarting is true, a follower that has stopped or lags is not
// reported.
func Problems(s Status, isStarting bool) (list []problem.Problem) {
	subject := fmt.Sprintf("The copy of %q", s.Name)
	var details []string
	for _, d := range s.Details {
		details = append(details, d.Name+": "+d.Message)
	}
	differs := followDiffers.New(subject+" differs from its source. "+problem.Examples(details), strings.Join(s.Advice(), " "))
	if s.Differences() > 0 {
		list = append(list, differs)
	} else if s.Acknowledged > 0 {
		list = append(list, differs.AsNotice())
	}
	switch {
	case s.State == StateFailing:
		list = append(list, followBehind.New(subject+" is not being updated: "+s.Error,
			"Check the source, and its address and login in the follow section. Copying continues on its own."))
	case isStarting:
	case s.State == StateStopped:
		list = append(list, followBehind.New(subject+" is not being updated.", strings.Join(s.Advice(), " ")))
	case s.State == StateCopying && s.Lag-s.Interval > maxCopyLag.Seconds():
		list = append(list, followBehind.New(fmt.Sprintf("%s is %s behind.", subject, s.LagText()),
			`Watch its progress with "follow status". If it does not catch up, check the bandwidth to the source.`))
	}
	return list
}

// StallProblems reports a source that has kept this process waiting for longer than grace. The pass
// itself fails only minutes later.
func (f *Follower) StallProblems(grace time.Duration) []problem.Problem {
	if f.source.Stalled() <= grace {
		return nil
	}
	return []problem.Problem{followBehind.New(fmt.Sprintf("The copy of %q is not being updated, because its source does not answer or limits the rate.", f.opt.Name),
		"Check the source and the network to it. Copying continues on its own.")}
}
