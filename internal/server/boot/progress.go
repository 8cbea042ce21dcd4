package boot

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

const (
	// startWait is the length of the first phase of startup, in which requests wait instead of
	// being rejected. A start usually takes less than a second, so clients usually see only a short
	// delay and no error.
	startWait = 10 * time.Second
	// startExtension is how long each progress report asks the service manager to extend its
	// startup timeout.
	startExtension = 2 * time.Minute
)

// Progress is the handler for the requests that arrive while the registry is starting.
type Progress struct {
	groups  []uint32
	log     *slog.Logger
	waited  <-chan struct{} // closed when startWait has passed, or endWait is called
	endWait func()
	probes  []string      // the paths of PassProbes
	serves  chan struct{} // closed when the registry begins to serve
	text    atomic.Pointer[string]
	blocked atomic.Pointer[http.Handler] // nil unless an error blocks the startup
}

// NewProgress begins the startup of a registry with the given Elliptics groups.
func NewProgress(groups []uint32, log *slog.Logger) *Progress {
	waited := make(chan struct{})
	endWait := sync.OnceFunc(func() { close(waited) })
	time.AfterFunc(startWait, endWait)
	return &Progress{groups: groups, log: log, waited: waited, endWait: endWait, serves: make(chan struct{})}
}

// PassProbes makes requests for the paths succeed during the startup. Call it before Handler.
func (s *Progress) PassProbes(paths ...string) { s.probes = paths }

// Finish passes the waiting requests, and all later ones, to the final handler.
func (s *Progress) Finish() { close(s.serves) }

// report publishes the progress of the startup while the embedded node reads the data of a group.
// done is the number of bytes read so far, and total is the number of bytes to read.
func (s *Progress) report(group uint32, done, total int64) {
	s.say(fmt.Sprintf("the registry is starting: group %d has read %d%% of its data", group, done*100/max(total, 1)))
}

// say reports the progress of a long start to clients and the service manager.
func (s *Progress) say(text string) {
	s.text.Store(&text)
	if err := systemd.Starting(text, startExtension); err != nil {
		s.log.Warn(err.Error())
	}
}

// sayNow is like say, for a step that is too long for requests to wait.
func (s *Progress) sayNow(text string) {
	s.say(text)
	s.endWait()
}

// waits reports that startup is blocked on other cluster members. The names of these members are
// only logged, not shown to clients.
func (s *Progress) waits() { s.say("the registry waits for other machines of its cluster") }

func (s *Progress) reason() string {
	if text := s.text.Load(); text != nil {
		return *text
	}
	return "the registry is starting"
}

func (s *Progress) condition(context.Context) ready.Condition {
	return ready.Condition{Status: ready.StatusUnavailable, Needed: len(s.groups)/2 + 1, Groups: []ready.GroupState{}, Reasons: []string{s.reason()}}
}

// Handler returns the handler that the HTTP server uses from the beginning of startup. Once the
// registry is serving, it passes all requests to the handler that finalHandler returns.
//
// Until then, requests wait. If the startup takes longer than startWait, they get a 503 instead.
// There are three exceptions:
//
//   - /livez and the paths of PassProbes succeed immediately.
//   - /startupz waits too, but then succeeds.
//   - LocalStatusPath responds immediately if an error blocks the startup.
func (s *Progress) Handler(finalHandler func() http.Handler) http.Handler {
	checks := ready.Handler(s.condition)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-s.serves:
			finalHandler().ServeHTTP(w, r)
			return
		default:
		}
		if slices.Contains(s.probes, r.URL.Path) {
			return
		}
		if blocked := s.blocked.Load(); blocked != nil && r.URL.Path == observe.LocalStatusPath {
			(*blocked).ServeHTTP(w, r)
			return
		}
		if r.URL.Path != observe.PathLive {
			select {
			case <-s.serves:
				finalHandler().ServeHTTP(w, r)
				return
			case <-s.waited:
			case <-r.Context().Done():
				return
			}
		}
		if slices.Contains(observe.HealthPaths, r.URL.Path) {
			checks.ServeHTTP(w, r)
			return
		}
		api.Unavailable(s.reason(), nil).ServeHTTP(w, r)
	})
}
