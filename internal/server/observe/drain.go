package observe

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"
)

const (
	// storeTimeout limits how long a shutdown waits for aborted uploads to store the data that they
	// have already received. Healthy storage needs only a moment for this. The limit keeps
	// unavailable storage from blocking the shutdown.
	storeTimeout = 15 * time.Second
	// drainLogInterval is how often a shutdown logs which requests it is still waiting for.
	drainLogInterval = 2 * time.Second
)

// InFlight tracks the number of HTTP requests in progress.
type InFlight struct {
	mu                      sync.Mutex
	all, uploads, downloads int
	idle                    chan struct{} // closed when no request is left; nil unless wait was called
}

func (q *InFlight) Begun(x *Exchange) { q.add(x.Request.Method, 1) }
func (q *InFlight) Ended(x *Exchange) { q.add(x.Request.Method, -1) }

func (q *InFlight) add(method string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.all += n
	switch method {
	case http.MethodPatch, http.MethodPut, http.MethodPost:
		q.uploads += n
	case http.MethodGet:
		q.downloads += n
	}
	if q.all == 0 && q.idle != nil {
		close(q.idle)
		q.idle = nil
	}
}

// wait waits for up to the duration d, and reports whether all requests have ended.
func (q *InFlight) wait(d time.Duration) bool {
	q.mu.Lock()
	if q.all == 0 {
		q.mu.Unlock()
		return true
	}
	if q.idle == nil {
		q.idle = make(chan struct{})
	}
	idle := q.idle
	q.mu.Unlock()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-idle:
		return true
	case <-timer.C:
		return false
	}
}

// logProgress logs the number of requests in progress.
func (q *InFlight) logProgress(watch *Terminal, log *slog.Logger, level slog.Level, message string, args ...any) {
	q.mu.Lock()
	all := q.all
	uploads := q.uploads
	downloads := q.downloads
	q.mu.Unlock()
	args = append(args, "requests", all, "uploads", uploads, "downloads", downloads)
	// Print the progress on the terminal too. Skip warnings and errors, because the terminal
	// already shows log messages of these levels.
	if watch != nil && level < slog.LevelWarn {
		watch.waiting(all, uploads, downloads)
	}
	log.Log(context.Background(), level, message, args...)
}

// Drain shuts down an http.Server gracefully. It stops accepting requests, waits up to timeout for
// the requests in progress, and then closes their connections. It returns once the aborted requests
// have stored the data they received, so that the storage can be closed. It also prints its
// progress on watch, unless that is nil.
func (q *InFlight) Drain(server *http.Server, timeout time.Duration, watch *Terminal, log *slog.Logger) error {
	q.logProgress(watch, log, slog.LevelInfo, "stopping: waiting for requests; a second signal stops immediately", "within", timeout)
	news := time.NewTicker(drainLogInterval)
	told := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(told)
		for {
			select {
			case <-ended:
				return
			case <-news.C:
				q.logProgress(watch, log, slog.LevelInfo, "stopping: still waiting for requests")
			}
		}
	}()
	defer func() {
		news.Stop()
		close(ended)
		<-told
	}()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := server.Shutdown(ctx)
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	q.logProgress(watch, log, slog.LevelWarn, "closing connections: requests took longer than http.draintimeout; clients can resume uploads", "draintimeout", timeout)
	err = server.Close()
	if !q.wait(storeTimeout) {
		q.logProgress(watch, log, slog.LevelError, "requests did not end; data that they have not stored is lost", "waited", storeTimeout)
	}
	return err
}
