package traffic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

const (
	// HabitsInterval is the shortest time between two writes of datadir.Habits.
	HabitsInterval = time.Minute
	// deleterTimeout limits a call of refusals.deleterOf, which follows the response.
	deleterTimeout = 2 * time.Second
)

// Habits remembers which requests work, even across restarts.
type Habits struct {
	regressions *failure.Regressions
	saved       time.Time // when save last wrote the file
}

// refusals is an observer that tells an operator's accident from a client's mistake, although both
// get a 4xx status: after an accident, the registry refuses what used to work.
type refusals struct {
	*Habits
	// wasRemoved reports whether a user who has logged in before is missing from the password file.
	wasRemoved func(user string) bool
	// deleterOf returns who has deleted a tag or a digest.
	deleterOf func(ctx context.Context, repository, reference string) (gc.Deleter, error)
	// isNewRule reports whether a rule was recently added or changed.
	isNewRule func(name string) bool
	// hasLogins is true if anonymous clients are strangers, whose requests rarely count.
	hasLogins bool

	// mayBeEmpty is true until a manifest is served or stored. It is always false for a cache.
	mayBeEmpty atomic.Bool
	misses     *failure.Table // the pulls of unknown manifests until then, by a hash of the path
	seed       maphash.Seed
}

func newRefusals(h *registry.Registry, known *Habits, former *formerSettings) *refusals {
	s := h.Settings
	f := &refusals{
		Habits:     known,
		wasRemoved: h.Logins.LacksPassword,
		deleterOf:  h.Collector.DeleterOf,
		isNewRule:  former.isNewRule,
		hasLogins:  h.Logins.AreNeeded(s),
		misses:     failure.NewTable(failure.DefaultLimits),
		seed:       maphash.MakeSeed(),
	}
	f.mayBeEmpty.Store(s.Config.Proxy.RemoteURL == "" && len(s.Config.Mirror.Registries) == 0)
	return f
}

// ReadHabits reads the habits from the data directory. It needs no open storage.
func ReadHabits(s *config.Settings) *Habits {
	snapshot, _ := datadir.Habits.Read(s.Storage.Embedded) // Without the file, the habits are learned again.
	return &Habits{regressions: failure.NewRegressions(failure.DefaultLimits, snapshot)}
}

// save writes the habits if they have changed, unless it has done so within the given interval.
func (h *Habits) save(dir datadir.Dir, interval time.Duration) {
	if dir.Path == "" || time.Since(h.saved) < interval {
		return
	}
	if snapshot, hasChanged := h.regressions.Snapshot(); hasChanged {
		h.saved = time.Now()
		_ = dir.Write(datadir.Habits, snapshot) // A failing disk is a problem of its own.
	}
}

// entryHabit is the habit that any client other than a stranger gets in.
var entryHabit = failure.HabitOf("entry")

// handshakeHabit is like entryHabit, but browsers count too. They prove that TLS works, although
// their cookies say nothing about the logins of other clients.
var handshakeHabit = failure.HabitOf("handshake")

// The other habits are that a user logs in, reports running images, or has a right, and that a path
// can be read or written.
func loginHabit(user string) failure.Habit  { return failure.HabitOf("login", user) }
func reportHabit(user string) failure.Habit { return failure.HabitOf("report", user) }
func writeHabit(x *observe.Exchange) failure.Habit {
	return failure.HabitOf("write", x.Request.URL.Path)
}
func readHabit(x *observe.Exchange) failure.Habit {
	return failure.HabitOf("read", x.Request.URL.Path, namespaceOf(x))
}

// namespaceOf returns the upstream that a request for a manifest names, or "".
func namespaceOf(x *observe.Exchange) string {
	if x.Route != "manifest" || x.Request.URL.RawQuery == "" {
		return ""
	}
	return x.Request.URL.Query().Get("ns")
}

func rightHabit(x *observe.Exchange) failure.Habit {
	return failure.HabitOf("right", x.User, x.Request.Method, x.Route, x.Repository)
}

func (*refusals) Begun(*observe.Exchange) {}

func (f *refusals) Ended(x *observe.Exchange) {
	// A pull fails at the manifest first, so blobs need not count.
	if x.Route == "blob" || x.Route == "delta" || x.Route == observe.LocalStatusPath[1:] || observe.IsProbe(x.Route) {
		return
	}
	_, isGeneral := errors.AsType[*api.Problem](x.Err)
	rule, isByRule := errors.AsType[*images.PolicyError](x.Err)
	switch {
	case x.FormerUser != "":
		f.loginFailed(x.FormerUser)
	case x.LacksScope:
		f.rightRefused(x)
	case x.Route == "page":
		f.pageEnded(x)
	case x.Status < http.StatusBadRequest:
		f.succeeded(x)
	case x.Status == http.StatusNotFound && x.IsRead():
		f.missed(x)
	case x.PullRule != "":
		f.judged(x, x.PullRule)
	case f.isStranger(x):
		f.strangerRefused(x)
	case isByRule && !rule.QuotaFull:
		f.judged(x, rule.Rule)
	case x.Status == http.StatusBadRequest && x.Route == "manifest" && !x.IsRead():
		f.judged(x, validationRule)
	case (x.Status == http.StatusForbidden || x.Status == http.StatusMethodNotAllowed) && (isGeneral || x.Err == nil):
		// A person can have several tokens, and pick the wrong one. A robot cannot choose.
		if !strings.Contains(x.Refused, access.ReasonTokenLimits) || strings.HasPrefix(x.User, "robot:") {
			f.rightRefused(x)
		}
	}
}

func (f *refusals) isStranger(x *observe.Exchange) bool { return x.User == "" && f.hasLogins }

func (f *refusals) rightRefused(x *observe.Exchange) {
	f.regressions.Fail(rightHabit(x), refusedRight, fmt.Sprintf("%s by %s (status %d)", classOf(x), clientOf(x), x.Status))
}

// judged counts a request that a rule has refused because of its image or its tag.
func (f *refusals) judged(x *observe.Exchange, rule string) {
	if !f.isNewRule(rule) {
		return
	}
	// The path of a tag such as latest can stop working while the user's other pushes succeed.
	habit := writeHabit(x)
	if x.Request.Method != http.MethodPut || !f.regressions.HasWorked(habit) {
		habit = rightHabit(x)
	}
	f.regressions.FailIfRulesChanged(habit, refusedByRule, fmt.Sprintf("%s by the rule %q", clientOf(x), rule))
}

// pageEnded counts logins, handshakes, and the reports of running images. What the other pages
// allow depends on more than their routes.
func (f *refusals) pageEnded(x *observe.Exchange) {
	if x.User != "" {
		f.regressions.Succeed(loginHabit(x.User), x.Began)
	}
	// The status command does not count, or it would end the notice that it is meant to show.
	isBrowser := strings.Contains(x.Request.Header.Get("Accept"), "text/html")
	if isBrowser && !f.isStranger(x) {
		f.regressions.Succeed(handshakeHabit, x.Began)
	}
	if x.IsRead() || f.isStranger(x) || !strings.HasSuffix(x.Request.URL.Path, route.ReportPath) {
		return
	}
	habit := reportHabit(x.User)
	// A conflict proves the user's right, and means that the environment has another reporter.
	if x.Status < http.StatusBadRequest || x.Status == http.StatusConflict && !f.regressions.HasWorked(habit) {
		f.regressions.Succeed(habit, x.Began)
	}
	if x.Status >= http.StatusBadRequest && x.Status < http.StatusInternalServerError {
		f.regressions.Fail(habit, refusedReport, fmt.Sprintf("%s (status %d)", clientOf(x), x.Status))
	}
}

// loginFailed counts a failed login that is not merely a wrong password.
func (f *refusals) loginFailed(user string) {
	cause := refusedLogin
	if f.wasRemoved(user) {
		cause = refusedUser
	}
	f.regressions.Fail(loginHabit(user), cause, user)
}

// strangerRefused counts the refusals of anonymous clients for which the registry may be at fault.
func (f *refusals) strangerRefused(x *observe.Exchange) {
	if x.Status != http.StatusUnauthorized {
		return
	}
	user, _, hasPassword := x.Request.BasicAuth()
	switch {
	case hasPassword && f.regressions.HasWorked(loginHabit(user)) && f.wasRemoved(user):
		f.loginFailed(user)
	case x.Route == "base":
		f.regressions.Succeed(readHabit(x), x.Began) // Most clients never log in here.
	case x.Route != "manifest":
	case x.Refused == access.ReasonAnonymous:
		// The client has taken an anonymous token, so it has no login to try next.
		f.rightRefused(x)
	case f.regressions.HasWorked(readHabit(x)):
		// Probes and crawlers do not ask for the images that users have pulled.
		f.regressions.Fail(entryHabit, refusedEntry, "requests for images without a valid login")
	}
}

// HandshakeFailed counts a TLS handshake that has failed because of a certificate.
func (h *Habits) HandshakeFailed() {
	h.regressions.Fail(handshakeHabit, refusedHandshake, "a certificate is missing or untrusted")
}

func (f *refusals) succeeded(x *observe.Exchange) {
	// Strangers could displace all habits with the names that other routes accept, or with
	// namespaces that the registry ignores.
	if f.isStranger(x) && (x.Route != "manifest" || !x.Mirrors && namespaceOf(x) != "") {
		return
	}
	if !f.isStranger(x) {
		f.regressions.Succeed(entryHabit, x.Began)
		f.regressions.Succeed(handshakeHabit, x.Began)
	}
	if x.User != "" {
		f.regressions.Succeed(loginHabit(x.User), x.Began)
	}
	f.regressions.Succeed(rightHabit(x), x.Began)
	switch {
	case x.IsRead() && (x.Route == "manifest" || x.Route == "base"):
		f.regressions.Succeed(readHabit(x), x.Began)
	case x.Request.Method == http.MethodPut && x.Route == "manifest":
		f.regressions.Succeed(writeHabit(x), x.Began)
		if f.regressions.HasWorked(readHabit(x)) { // The push has brought back a missing image.
			f.regressions.Succeed(readHabit(x), x.Began)
		}
	}
	if x.Digest != "" && f.mayBeEmpty.Load() {
		f.mayBeEmpty.Store(false)
	}
}

func (f *refusals) missed(x *observe.Exchange) {
	path := x.Request.URL.Path
	habit := readHabit(x)
	if x.Route == "manifest" && f.regressions.HasWorked(habit) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(x.Request.Context()), deleterTimeout)
		defer cancel()
		switch deleter, err := f.deleterOf(ctx, x.Repository, path[strings.LastIndex(path, "/")+1:]); {
		case err != nil:
			return
		case deleter == gc.Rule:
			f.regressions.Suspect(habit)
		case deleter == gc.Client:
			f.regressions.Forget(habit)
		}
	}
	f.regressions.FailIfSuspect(habit, refusedPath, clientOf(x))
	if x.Route == "manifest" && !f.isStranger(x) && f.mayBeEmpty.Load() {
		f.misses.Fail(failure.Failure{Key: failure.Key{Class: strconv.FormatUint(maphash.String(f.seed, path), 16)}})
	}
}

func clientOf(x *observe.Exchange) string {
	return cmp.Or(x.User, "anonymous")
}
