package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

var (
	requestsRefused = problem.Define("requests-refused", problem.Warning)
	storageEmpty    = problem.Define("storage-empty", problem.Warning)
)

const (
	// habitsFile is the file in the data directory that holds hashes of the requests that work.
	habitsFile = "habits"
	// habitsInterval is the shortest time between two writes of habitsFile.
	habitsInterval = time.Minute
	// expiryTimeout limits a call of refusals.hasExpired, which follows the response.
	expiryTimeout = 2 * time.Second
)

// refusals is an observer that tells an operator's accident from a client's mistake, although both
// get a 4xx status: after an accident, the registry refuses what used to work.
type refusals struct {
	regressions *failure.Regressions
	// pulls holds the habits of pullHabit. They become suspect when a reload changes a pull rule.
	pulls *failure.Regressions
	// hasExpired reports whether retention has deleted a tag or a digest.
	hasExpired func(ctx context.Context, repository, reference string) (bool, error)
	// hasLogins is true if anonymous clients are strangers, whose requests never count.
	hasLogins bool
	prefix    string // http.prefix, without a trailing slash

	file  string    // the path of habitsFile; "" if it is not written
	saved time.Time // when save last wrote the file

	// mayBeEmpty is true until a manifest is served or stored. It is always false for a cache.
	mayBeEmpty atomic.Bool
	misses     *failure.Table // the pulls of unknown manifests until then, by a hash of the path
	seed       maphash.Seed
}

func newRefusals(s *config.Settings, hasLogins bool) *refusals {
	f := &refusals{hasLogins: hasLogins, prefix: strings.TrimRight(s.Config.HTTP.Prefix, "/"), misses: failure.NewTable(persistence), seed: maphash.MakeSeed()}
	f.mayBeEmpty.Store(s.Config.Proxy.RemoteURL == "" && len(s.Config.Mirror.Registries) == 0)
	var snapshot []byte
	if dir := s.Storage.Embedded; dir != "" {
		file := filepath.Join(dir, habitsFile)
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() && info.Size() <= failure.MaxSnapshot {
			snapshot, _ = os.ReadFile(file) // Without the file, the habits are learned again.
		}
		if !options.ReadOnly(s.Config) {
			f.file = file
		}
	}
	f.regressions = failure.NewRegressions(persistence, snapshot)
	f.pulls = failure.NewRegressions(persistence, nil)
	return f
}

// save writes the habits if they have changed, unless it has done so within the given interval.
func (f *refusals) save(interval time.Duration) {
	if f.file == "" || time.Since(f.saved) < interval {
		return
	}
	if snapshot, hasChanged := f.regressions.Snapshot(); hasChanged {
		f.saved = time.Now()
		_ = atomicfile.Write(f.file, snapshot, 0o600) // A failing disk is a problem of its own.
	}
}

// entryHabit is the habit that any client other than a stranger gets in.
var entryHabit = failure.HabitOf("entry")

// The other habits are that a user logs in, pulls from a repository, or has a right, and that a
// path exists.
func loginHabit(user string) failure.Habit { return failure.HabitOf("login", user) }
func pathHabit(path string) failure.Habit  { return failure.HabitOf("path", path) }
func pullHabit(x *exchange) failure.Habit  { return failure.HabitOf(x.user, x.repository) }
func rightHabit(x *exchange) failure.Habit {
	return failure.HabitOf("right", x.user, x.request.Method, x.route, x.repository)
}

func (*refusals) begun(*exchange) {}

func (f *refusals) ended(x *exchange) {
	// A pull fails at the manifest first, so blobs need not count. What a page allows depends on
	// more than its route.
	if x.route == "blob" || x.route == "page" || x.route == LocalStatusPath[1:] || isProbe(x.route) {
		return
	}
	switch {
	case x.formerUser != "":
		f.regressions.Fail(loginHabit(x.formerUser), refusedLogin, x.formerUser)
	case x.user == "" && f.hasLogins:
		f.strangerEnded(x)
	case x.pullRule != "":
		if _, isSuspect := f.pulls.State(pullHabit(x)); isSuspect {
			f.pulls.Fail(pullHabit(x), refusedPull, fmt.Sprintf("%s by the rule %q", x.user, x.pullRule))
		}
	case x.status < http.StatusBadRequest:
		f.succeeded(x)
	case x.status == http.StatusNotFound && x.isRead():
		f.missed(x)
	case x.status == http.StatusForbidden, x.status == http.StatusMethodNotAllowed:
		// Other errors come from rules that judge the image, such as a quota.
		if _, isGeneral := errors.AsType[*api.Problem](x.err); isGeneral || x.err == nil {
			f.regressions.Fail(rightHabit(x), refusedRight, fmt.Sprintf("%s by %s (status %d)", classOf(x), clientOf(x), x.status))
		}
	}
}

// strangerEnded counts a request without a login for an image that users have pulled. Probes and
// crawlers do not ask for those.
func (f *refusals) strangerEnded(x *exchange) {
	if x.status != http.StatusUnauthorized || x.route != "manifest" {
		return
	}
	if hasWorked, _ := f.regressions.State(pathHabit(x.request.URL.Path)); hasWorked {
		f.regressions.Fail(entryHabit, refusedEntry, "requests for images without a valid login")
	}
}

func (f *refusals) handshakeFailed() {
	f.regressions.Fail(entryHabit, refusedHandshake, "a certificate is missing or untrusted")
}

func (f *refusals) succeeded(x *exchange) {
	f.regressions.Succeed(entryHabit, x.began)
	if x.user != "" && x.route == "manifest" && x.isRead() {
		f.pulls.Succeed(pullHabit(x), x.began)
	}
	if x.user != "" {
		f.regressions.Succeed(loginHabit(x.user), x.began)
	}
	f.regressions.Succeed(rightHabit(x), x.began)
	if x.isRead() && (x.route == "manifest" || x.route == "base") {
		f.regressions.Succeed(pathHabit(x.request.URL.Path), x.began)
	}
	if x.digest != "" && f.mayBeEmpty.Load() {
		f.mayBeEmpty.Store(false)
	}
}

func (f *refusals) missed(x *exchange) {
	path := x.request.URL.Path
	// Another process may have applied retention. The store is asked only once, because the habit
	// is either suspect or forgotten afterwards.
	if hasWorked, isSuspect := f.regressions.State(pathHabit(path)); hasWorked && !isSuspect && x.route == "manifest" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(x.request.Context()), expiryTimeout)
		defer cancel()
		hasExpired, err := f.hasExpired(ctx, x.repository, path[strings.LastIndex(path, "/")+1:])
		if err != nil {
			return
		}
		if hasExpired {
			f.regressions.Suspect(pathHabit(path))
		}
	}
	f.regressions.FailIfSuspect(pathHabit(path), refusedPath, clientOf(x))
	if x.route == "manifest" && f.mayBeEmpty.Load() {
		f.misses.Fail(failure.Failure{Key: failure.Key{Class: strconv.FormatUint(maphash.String(f.seed, path), 16)}})
	}
}

// expired records that retention has deleted an image, which clients may still need.
func (f *refusals) expired(e gc.Expired) {
	for _, reference := range []string{e.Tag, string(e.Digest)} {
		f.regressions.Suspect(pathHabit(fmt.Sprintf("%s/v2/%s/manifests/%s", f.prefix, e.Repository, reference)))
	}
}

func clientOf(x *exchange) string {
	return cmp.Or(x.user, "anonymous")
}

// These are the causes of requests-refused. A list of the clients follows each.
const (
	refusedLogin = "Clients cannot log in with credentials that used to work"
	refusedRight = "Requests that used to work are refused"
	refusedPath  = "Clients get status 404 for images that they pulled before a restart, or before retention deleted them"
	refusedPull  = "Since the pull rules were changed, clients get no image from a repository in which their pulls used to work"
	// Strangers can cause these two, so they are only notices.
	refusedEntry     = "No logged-in client gets in any more, while others are refused"
	refusedHandshake = "No client gets in any more, while TLS handshakes keep failing"
)

var refusalRemedies = map[string]string{
	refusedLogin: "The access log has the reason. Give each client that should keep its access a new password or token, or correct auth.oidc. Stop the other clients.",
	refusedRight: `The response and the access log have the reason, and "check-access" explains it. If the clients should keep their access, correct the configuration. Otherwise, stop them.`,
	refusedPath: `The access log names the images. If retention has deleted them, correct its rules, and run "undelete". ` +
		"Otherwise, compare the storage, mirror, and http.prefix settings with those before the restart.",
	refusedPull: `The log names the images, and "check-access USER IMAGE" explains the refusal. Correct the rule and reload the registry, or sign or rebuild the images. ` +
		"Signers and followers must be listed under exempt.",
	refusedEntry:     "If these clients have a login, check that any proxy forwards the Authorization header. The access log has the reason.",
	refusedHandshake: "If these are your clients, check that http.tls.clientcas has their CA, and that they trust the registry's certificate. The log has the errors at the level debug.",
}

// refusalProblems reports the requests that used to work, and that keep being refused.
func (s *Server) refusalProblems(context.Context) (list []problem.Problem, _ error) {
	byCause := make(map[string][]failure.Entry)
	for _, e := range slices.Concat(s.refusals.regressions.Persistent(), s.refusals.pulls.Persistent()) {
		byCause[e.Cause] = append(byCause[e.Cause], e)
	}
	for cause, entries := range byCause {
		var habits, examples []string
		for _, e := range entries {
			habits = append(habits, e.Class)
			examples = append(examples, e.Message+e.DescribeCount())
		}
		p := requestsRefused.New(cause+": "+problem.Examples(examples), refusalRemedies[cause]+" This ends with a success, or five minutes after the last refusal.")
		if cause == refusedEntry || cause == refusedHandshake {
			list = append(list, p.AsNotice())
		} else {
			list = append(list, p.Dismissible(fmt.Sprint(habits)))
		}
	}
	return list, nil
}

// emptyStorageProblems reports a registry without images, from which clients keep trying to pull.
// It probably has the wrong storage, which does not remember what used to work.
func (s *Server) emptyStorageProblems(ctx context.Context) ([]problem.Problem, error) {
	if !slices.ContainsFunc(s.refusals.misses.Entries(), func(e failure.Entry) bool { return e.IsPersistent }) {
		return nil, nil
	}
	repositories, _, err := s.host.store.Repositories(ctx, "", 1)
	if err != nil || len(repositories) > 0 {
		return nil, err
	}
	p := storageEmpty.New("The registry has no images, but clients keep trying to pull one.",
		"If it should have images, stop any pushes. Then mount its disk, or correct embedded, nodes, groups, or namespace in storage.elliptics, and restart it. "+
			"If the registry is new, this ends with the first push.")
	return []problem.Problem{p.Dismissible(s.settings.Storage.Embedded + " " + s.settings.Storage.Namespace)}, nil
}
