package traffic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

var uploadsAbandoned = problem.Define("uploads-abandoned", problem.Warning)

const (
	// FailedAttempts is how many abandoned uploads of one user, at different times, are a problem.
	// Docker has up to five uploads open, which a proxy may be buffering.
	FailedAttempts = 6
	// maxStartedUploads limits the length of abandonedUploads.started.
	maxStartedUploads = 256
)

// abandonedUploads is an observer that notices pushes whose data never arrives, as behind a proxy
// that limits the size of requests. The registry sees only the start of such an upload.
type abandonedUploads struct {
	// hasPeers is true if other registries share the storage, and may receive a push's manifest.
	hasPeers bool

	mu     sync.Mutex
	limits failure.Limits // only Span and Quiet apply
	// started lists the uploads that were not continued here, from oldest to newest. It omits those
	// whose user has since pushed a manifest to their repository.
	started []startedUpload
}

type startedUpload struct {
	user, repository, id string
	at                   time.Time
	isReceiving          bool // a request is continuing the upload
	hasPushedElsewhere   bool // the user has since pushed a manifest to another repository
}

// continuedUpload returns the ID of the upload that a request continues or cancels, or "".
func continuedUpload(x *observe.Exchange) string {
	if x.Route != "upload" || x.IsRead() {
		return ""
	}
	return path.Base(x.Request.URL.Path)
}

func (a *abandonedUploads) Begun(x *observe.Exchange) {
	if id := continuedUpload(x); id != "" {
		a.setReceiving(id, true)
	}
}

func (a *abandonedUploads) setReceiving(id string, isReceiving bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if i := slices.IndexFunc(a.started, func(u startedUpload) bool { return u.id == id }); i >= 0 {
		a.started[i].isReceiving = isReceiving
	}
}

func (a *abandonedUploads) Ended(x *observe.Exchange) {
	if id := continuedUpload(x); id != "" && x.Status == http.StatusNotFound {
		a.setReceiving(id, false) // The upload was started here, so a proxy has probably changed its URL.
	} else if id != "" {
		a.forget(func(u startedUpload) bool { return u.id == id })
	}
	// Small layers can pass a proxy that refuses large ones, so a blob proves less than a manifest.
	isProof := x.Route == "manifest" || x.Route == "upload" && a.hasPeers
	if isProof && x.Status == http.StatusCreated {
		a.pushed(x.User, x.Repository)
	}
	if x.Upload == "" || x.Status != http.StatusAccepted {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.started) == maxStartedUploads {
		const middle = maxStartedUploads / 2 // The ends show how long the failure has lasted.
		a.started = slices.Delete(a.started, middle, middle+1)
	}
	a.started = append(a.started, startedUpload{user: x.User, repository: x.Repository, id: x.Upload, at: x.Began})
}

func (a *abandonedUploads) pushed(user, repository string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started = slices.DeleteFunc(a.started, func(u startedUpload) bool { return u.user == user && u.repository == repository })
	for i := range a.started {
		if a.started[i].user == user {
			a.started[i].hasPushedElsewhere = true
		}
	}
}

func (a *abandonedUploads) forget(matches func(startedUpload) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started = slices.DeleteFunc(a.started, matches)
}

// recent returns the uploads that may be abandoned, and the limits.
func (a *abandonedUploads) recent() ([]startedUpload, failure.Limits) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started = slices.DeleteFunc(a.started, func(u startedUpload) bool { return time.Since(u.at) >= a.limits.Quiet })
	return slices.DeleteFunc(slices.Clone(a.started), func(u startedUpload) bool { return u.isReceiving }), a.limits
}

// failingUsers returns the users who have abandoned uploads again and again for at least span,
// either in one repository, or without pushing any image.
func failingUsers(uploads []startedUpload, span time.Duration) (users []string) {
	type scope struct{ user, repository string } // "" stands for all repositories.
	attempts := make(map[scope][]time.Time)
	count := func(s scope, at time.Time) {
		// A client starts the uploads of one image together, which is only one attempt.
		times := attempts[s]
		if len(times) == 0 || at.Sub(times[len(times)-1]) >= span/(2*FailedAttempts) {
			attempts[s] = append(times, at)
		}
	}
	for _, u := range uploads {
		count(scope{u.user, u.repository}, u.at)
		if !u.hasPushedElsewhere {
			count(scope{user: u.user}, u.at)
		}
	}
	for s, times := range attempts {
		if len(times) >= FailedAttempts && times[len(times)-1].Sub(times[0]) >= span {
			users = append(users, cmp.Or(s.user, "anonymous"))
		}
	}
	slices.Sort(users)
	return slices.Compact(users)
}

func (w *Watcher) abandonedUploadProblems(ctx context.Context) ([]problem.Problem, error) {
	candidates, limits := w.uploads.recent()
	// A wrong http.host has the same effect, and a problem of its own.
	if w.addresses.takesUploads && !w.addresses.isReached.Load() || len(failingUsers(candidates, limits.Span)) == 0 {
		return nil, nil
	}
	// Behind a load balancer, another registry may have received the data, and then the manifest.
	// Data that has arrived there therefore ends the user's earlier failures.
	var abandoned []startedUpload
	for _, u := range candidates {
		stored, err := w.registry.Images.Upload(ctx, u.repository, u.id)
		switch {
		case err != nil && !errors.Is(err, images.ErrUploadUnknown):
			return nil, err
		case err == nil && stored.Size == 0 && stored.Digest == "":
			abandoned = append(abandoned, u)
		default:
			isEnded := func(other startedUpload) bool { return other.user == u.user && !other.at.After(u.at) }
			abandoned = slices.DeleteFunc(abandoned, isEnded)
			w.uploads.forget(isEnded)
		}
	}
	users := failingUsers(abandoned, limits.Span)
	var list []problem.Problem
	for _, user := range users {
		p := uploadsAbandoned.New("This client keeps starting uploads whose data never arrives: "+user,
			`Run "probe" through any proxy, which must pass PATCH and PUT requests of any size and duration, with their queries and Host headers. `+
				"This ends with a successful push to the same repository, or five minutes after its last attempt.")
		list = append(list, p.DismissiblePart(fmt.Sprint([]string{user}), fmt.Sprint(users)))
	}
	return list, nil
}
