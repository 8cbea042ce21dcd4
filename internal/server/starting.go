package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

const (
	// startWait is how long after the beginning of startup the registry makes requests wait instead
	// of rejecting them. A start usually takes less than a second, so clients usually see only a
	// short delay and no error.
	startWait = 10 * time.Second
	// startExtension is how long each progress report asks the service manager to extend its
	// startup timeout.
	startExtension = 2 * time.Minute
)

// starting is the handler for the requests that arrive while the registry is starting.
type starting struct {
	groups   []uint32
	log      *slog.Logger
	waited   <-chan struct{} // closed when startWait has passed since the startup began
	serves   chan struct{}   // closed when Server.Run begins to serve
	progress atomic.Pointer[string]
	blocked  atomic.Pointer[localStatus] // nil unless an error blocks the startup
}

func newStarting(groups []uint32, log *slog.Logger) *starting {
	waited := make(chan struct{})
	time.AfterFunc(startWait, func() { close(waited) })
	return &starting{groups: groups, log: log, waited: waited, serves: make(chan struct{})}
}

// report publishes the progress of the startup while the embedded node reads the data of a group.
// The node has read done of total bytes.
func (s *starting) report(group uint32, done, total int64) {
	s.say(fmt.Sprintf("the registry is starting: group %d has read %d%% of its data", group, done*100/max(total, 1)))
}

// say reports the progress of a long start to clients and the service manager.
func (s *starting) say(text string) {
	s.progress.Store(&text)
	if err := systemd.Starting(text, startExtension); err != nil {
		s.log.Warn(err.Error())
	}
}

// waits reports that startup is blocked on other cluster members. The names of these members are
// only logged, not shown to clients.
func (s *starting) waits() { s.say("the registry waits for other machines of its cluster") }

func (s *starting) reason() string {
	if text := s.progress.Load(); text != nil {
		return *text
	}
	return "the registry is starting"
}

func (s *starting) condition(context.Context) Condition {
	return Condition{Status: statusUnavailable, Needed: len(s.groups)/2 + 1, Groups: []GroupState{}, Reasons: []string{s.reason()}}
}

// before returns the handler that the HTTP server uses from the beginning of startup. Until
// startWait has passed, the handler makes requests wait, and after that it responds with 503. Only
// /livez succeeds immediately. Once the registry is serving, all requests go to the handler that
// finalHandler returns.
func (s *starting) before(finalHandler func() http.Handler) http.Handler {
	checks := healthChecks(s.condition)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-s.serves:
			finalHandler().ServeHTTP(w, r)
			return
		default:
		}
		if blocked := s.blocked.Load(); blocked != nil && r.URL.Path == LocalStatusPath {
			blocked.ServeHTTP(w, r)
			return
		}
		if r.URL.Path != pathLive {
			select {
			case <-s.serves:
				finalHandler().ServeHTTP(w, r)
				return
			case <-s.waited:
			case <-r.Context().Done():
				return
			}
		}
		if slices.Contains(healthPaths, r.URL.Path) {
			checks.ServeHTTP(w, r)
			return
		}
		api.Unavailable(s.reason(), nil).ServeHTTP(w, r)
	})
}
