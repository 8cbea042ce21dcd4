package traffic

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

var lockedOut = problem.Define("auth-lockout", problem.Critical)

// minLockedOut is the number of denied logins from which a change no longer looks like routine
// work, such as moving a user to another team.
const minLockedOut = 3

// accessChangeHabit has worked if the access rules have changed within the last week.
var accessChangeHabit = failure.HabitOf("access change")

func accessHabit(digest string) failure.Habit { return failure.HabitOf("access", digest) }

// lockout is an observer that counts how the current access rules treat clients with a valid login.
// A denial counts only if the same request used to work.
type lockout struct {
	habits *failure.Regressions
	rules  atomic.Pointer[string] // a digest of the access rules and the groups

	allowed, denied atomic.Int64
	denials         *failure.Table // one entry, which says whether the denials persist
	logins          *failure.Table // an entry for each denied login, with its last repository
}

func newLockout(s *config.Settings, habits *failure.Regressions) *lockout {
	l := &lockout{habits: habits, denials: failure.NewTable(failure.DefaultLimits), logins: failure.NewTable(failure.DefaultLimits)}
	l.load(s)
	return l
}

// load resets the counts if the access rules have changed.
func (l *lockout) load(s *config.Settings) {
	p := s.Config.Policy
	digest := config.Digests(map[string]any{"access": []any{p.Access, p.Groups}})["access"]
	previous := l.rules.Swap(&digest)
	isUnchanged := l.habits.HasWorked(accessHabit(digest)) // as before the restart
	if previous != nil {
		isUnchanged = *previous == digest
	}
	if isUnchanged {
		return
	}
	l.habits.Succeed(accessChangeHabit, time.Now())
	l.allowed.Store(0)
	l.denied.Store(0)
	l.denials.Clear()
	l.logins.Clear()
}

// renew keeps the habit of the current rules from being forgotten.
func (l *lockout) renew() { l.habits.Succeed(accessHabit(*l.rules.Load()), time.Now()) }

func (*lockout) Begun(*observe.Exchange) {}

func (l *lockout) Ended(x *observe.Exchange) {
	switch {
	case x.User == "" || x.Repository == "" || x.Route == "blob" || x.Route == "delta":
		// Blobs would give a pull that works more weight than one that fails.
	case x.Status < http.StatusBadRequest:
		l.allowed.Add(1)
	case strings.Contains(x.Refused, access.ReasonNoRule) && l.habits.HasWorked(rightHabit(x)):
		l.denied.Add(1)
		l.denials.Fail(failure.Failure{})
		l.logins.Fail(failure.Failure{Key: failure.Key{Class: x.User}, Message: x.Repository})
	}
}

func (l *lockout) problems(context.Context) ([]problem.Problem, error) {
	var logins, repositories []string
	for _, e := range l.logins.Entries() {
		logins = append(logins, e.Class)
		repositories = append(repositories, e.Message)
	}
	persists := slices.ContainsFunc(l.denials.Entries(), func(e failure.Entry) bool { return e.IsPersistent })
	deniesMost := l.denied.Load() > l.allowed.Load() && len(logins) >= minLockedOut
	if !persists || !deniesMost || !l.habits.HasWorked(accessChangeHabit) {
		return nil, nil
	}
	slices.Sort(repositories)
	p := lockedOut.New(
		fmt.Sprintf("Since the access rules changed, they deny most requests with a valid login. Repositories: %s. Logins that used to work: %s.",
			problem.Examples(slices.Compact(repositories)), problem.Examples(logins)),
		`Correct policy.access or policy.groups, and reload. "check-access USER REPOSITORY" explains a denial, and "check-config --plan URL" previews a change.`)
	return []problem.Problem{p.Dismissible(*l.rules.Load())}, nil
}
