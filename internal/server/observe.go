package server

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// exchange records a request and the progress of its response.
type exchange struct {
	request    *http.Request
	id         string
	client     string // address without the port
	route      string // the kind of path, such as "manifest" or "blob"
	repository string // "" if there is none
	user       string // "" without authentication
	refused    string // why the credentials or permissions were not sufficient, or ""
	began      time.Time
	// formerUser is the owner of credentials that were refused although they are genuine, or "".
	formerUser string
	// claimedUser is the user in a current token that no configured key has signed, or "". Anybody
	// can forge such a token.
	claimedUser string
	// lacksScope is true if a valid token of the server in auth.token does not permit the request.
	lacksScope bool
	// pullRule is the name of the pull rule that has refused the request, or "".
	pullRule string
	// awaitsVerdict is true if a pull rule has asked the client to retry, as before the first scan.
	awaitsVerdict bool

	// The following fields are set when the request ends.
	status  int    // the HTTP status that was sent to the client
	digest  string // the digest of the manifest that was sent or stored, or ""
	upload  string // the ID of the upload that was started, or ""
	mirrors bool   // the query parameter "ns" has named an upstream of this registry
	in, out int64
	took    time.Duration
	cut     bool  // the request's body ended prematurely
	aborted bool  // the response was incomplete
	broken  bool  // the handler has aborted the response, although the client was still reading
	err     error // why the registry API has failed the request, or nil
}

// observer is notified of all requests. It must not block. When a request begins, it may add values
// to the request's context.
type observer interface {
	begun(x *exchange)
	ended(x *exchange)
}

type exchangeKey struct{}

// exchangeOf returns the exchange of a request, or nil if the request is not observed.
func exchangeOf(r *http.Request) *exchange { return exchangeIn(r.Context()) }

// exchangeIn returns the exchange of the request that a context belongs to, or nil.
func exchangeIn(ctx context.Context) *exchange {
	x, _ := ctx.Value(exchangeKey{}).(*exchange)
	return x
}

// requestIDHeader carries the request ID, which also appears in the log.
const requestIDHeader = "X-Request-Id"

// observe returns a handler that serves each request with next, and notifies the observers when the
// request begins and when it ends.
func observe(next http.Handler, prefix string, proxies trustedProxies, observers []observer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := &exchange{began: time.Now(), client: proxies.client(r), id: proxies.requestID(r)}
		if x.id == "" {
			x.id = uuid.NewString()
		}
		x.route, x.repository = api.Classify(prefix, r.URL.Path)
		if x.route == "" {
			x.route = ownRoute(r.URL.Path)
		}
		body := &countingBody{ReadCloser: r.Body}
		r = r.WithContext(context.WithValue(kv.AsOf(r.Context(), x.began), exchangeKey{}, x))
		if r.Body != nil && r.Body != http.NoBody {
			r.Body = body
		}
		x.request = r
		out := &countingResponse{ResponseWriter: w}
		out.Header().Set(requestIDHeader, x.id)
		for _, o := range observers {
			o.begun(x)
		}
		defer func() {
			p := recover()
			x.aborted = p != nil || out.failed
			x.broken = p != nil && !out.failed
			x.err = out.err
			x.status = out.status
			x.in = body.n
			x.out = out.n
			x.took = time.Since(x.began)
			switch x.route {
			case "manifest":
				x.digest = out.Header().Get("Docker-Content-Digest")
				x.mirrors = x.request.URL.RawQuery != "" && out.Header().Get("OCI-Namespace") != ""
			case "uploads":
				x.upload = out.Header().Get("Docker-Upload-UUID")
			}
			x.cut = errors.Is(body.err, io.ErrUnexpectedEOF)
			if x.status == 0 {
				x.status = http.StatusOK // net/http sends this status by default.
				if p != nil {
					x.status = http.StatusInternalServerError // The handler has panicked before it sent a status.
				}
			}
			for _, o := range observers {
				o.ended(x)
			}
			if p != nil {
				panic(p)
			}
		}()
		next.ServeHTTP(out, x.request) // Observers may have replaced the request's context.
	})
}

// countingBody counts the bytes read from a request.
type countingBody struct {
	io.ReadCloser
	n   int64
	err error // the result of the last Read
}

func (b *countingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.n += int64(n)
	b.err = err
	return n, err
}

// countingResponse counts the bytes of a response.
type countingResponse struct {
	http.ResponseWriter
	status int // 0 until it is sent
	n      int64
	failed bool
	err    error
}

// RecordError implements api.ErrorRecorder.
func (w *countingResponse) RecordError(err error) { w.err = err }

func (w *countingResponse) WriteHeader(status int) {
	if w.status == 0 && status >= 200 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *countingResponse) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	n, err := w.ResponseWriter.Write(p)
	w.n += int64(n)
	// net/http returns ErrBodyNotAllowed if the response must not have a body. That error does not
	// count as a failed response.
	w.failed = w.failed || err != nil && !errors.Is(err, http.ErrBodyNotAllowed)
	return n, err
}

// Unwrap returns the underlying ResponseWriter, so that http.ResponseController can reach it.
func (w *countingResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Flush implements http.Flusher.
func (w *countingResponse) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// isRead reports whether the request is a GET or a HEAD.
func (x *exchange) isRead() bool {
	return x.request.Method == http.MethodGet || x.request.Method == http.MethodHead
}
