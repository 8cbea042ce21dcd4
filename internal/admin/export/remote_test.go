package export

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/pipetest"
)

// sourceRegistry is a registry with injectable faults. It is reached through in-memory connections,
// so that tests can use the simulated clock of package synctest.
type sourceRegistry struct {
	*images.Store
	t       *testing.T
	handler http.Handler
	pipes   *pipetest.Listener

	mu       sync.Mutex
	faults   map[string]http.HandlerFunc // keyed by a substring of "METHOD PATH"
	requests []string                    // "METHOD PATH RANGE"
}

func newRemote(t *testing.T) *sourceRegistry {
	r := &sourceRegistry{Store: registry(t), t: t, pipes: pipetest.Listen(), faults: map[string]http.HandlerFunc{}}
	r.handler = api.New(r.Store, api.Options{Secret: []byte("a sufficiently long secret for tests"), Followable: r.Store})
	r.fail(untaggedPath, r.listUntagged)
	server := &http.Server{Handler: remotetest.WithTokens(r)}
	go func() { _ = server.Serve(r.pipes) }()
	t.Cleanup(func() {
		require.NoError(t, server.Close())
		time.Sleep(time.Hour) // Sleeping handlers must end before the synctest bubble ends.
	})
	return r
}

const untaggedPath = "/ui/untagged/"

// listUntagged imitates the web API, with one image on each page.
func (r *sourceRegistry) listUntagged(w http.ResponseWriter, req *http.Request) {
	list, err := untagged.List(req.Context(), r.Store, untagged.Selection{Repository: strings.TrimPrefix(req.URL.Path, untaggedPath)})
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	page, _ := strconv.Atoi(req.FormValue("page"))
	response := map[string]any{"images": list.Images[page-1 : min(page, len(list.Images))]}
	if page < len(list.Images) {
		response["next"] = "?page=" + strconv.Itoa(page+1)
	}
	respond(http.StatusOK, encode(r.t, response))(w, req)
}

func (r *sourceRegistry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	request, handler := req.Method+" "+req.URL.Path, r.handler
	r.mu.Lock()
	r.requests = append(r.requests, strings.TrimSpace(request+" "+req.Header.Get("Range")))
	for part, fault := range r.faults {
		if strings.Contains(request, part) {
			handler = fault
		}
	}
	r.mu.Unlock()
	handler.ServeHTTP(w, req)
}

// fail makes the given handler respond to all requests that contain the given substring. A nil
// handler removes the fault.
func (r *sourceRegistry) fail(part string, handler http.HandlerFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.faults[part] = handler; handler == nil {
		delete(r.faults, part)
	}
}

// takeRequests returns those requests since the last call that contain the given substring.
func (r *sourceRegistry) takeRequests(part string) (found []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, request := range r.requests {
		if strings.Contains(request, part) {
			found = append(found, request)
		}
	}
	r.requests = nil
	return found
}

func (r *sourceRegistry) push(repository string) pusher { return pusher{r.t, r.Store, repository} }

func (r *sourceRegistry) importer(filter importer.Filter, target *images.Store, opt importer.Options) *importer.Importer {
	client, err := remote.NewClient(remote.ClientOptions{
		URL: "http://127.0.0.1:1", Attempts: 3,
		Credentials: func(context.Context, bool) (string, string, error) { return remotetest.User, remotetest.Password, nil },
		Dial:        r.pipes.Dial,
	})
	require.NoError(r.t, err)
	r.t.Cleanup(client.Close)
	return importer.NewForRegistry(client, filter, target, opt)
}

// importTo imports from the registry, and requires that the import is not aborted.
func (r *sourceRegistry) importTo(target *images.Store, opt importer.Options) *importer.Report {
	r.t.Helper()
	report, err := r.importer(importer.Filter{}, target, opt).Run(r.t.Context())
	require.NoError(r.t, err)
	return report
}

// respond returns a handler with a fixed response.
func respond(status int, body string, headerPairs ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for i := 0; i < len(headerPairs); i += 2 {
			w.Header().Set(headerPairs[i], headerPairs[i+1])
		}
		w.WriteHeader(status)
		_, _ = w.Write([]byte(body))
	}
}

// endless returns a handler that repeatedly pauses and sends a chunk, until the client disconnects.
func endless(status int, chunk string, pause time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(status)
		for r.Context().Err() == nil {
			if _, err := w.Write([]byte(chunk)); err != nil || http.NewResponseController(w).Flush() != nil {
				return
			}
			time.Sleep(pause)
		}
	}
}

func silent(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// cutAfter returns a handler that breaks the connection after n bytes of the real response.
func (r *sourceRegistry) cutAfter(n int) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) { r.handler.ServeHTTP(&cutWriter{w, n}, req) }
}

type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(b []byte) (int, error) {
	n, err := w.ResponseWriter.Write(b[:min(len(b), w.left)])
	if w.left -= n; n < len(b) {
		return n, net.ErrClosed
	}
	return n, err
}
